//! Not public API. Used by generated code.

pub use std;

pub use core;
pub use inventory;
pub use serde;

pub use crate::admin::overview::in_version_order;
pub use crate::bus::boxed::fire_due_timers;
pub use crate::bus::error_probe::ErrorProbe;
pub use crate::bus::scope::{TransactionScope, rerun_transaction, run_transaction};
pub use crate::catalog::contract::{ContractPart, belongs, consumes};
pub use crate::catalog::generated::{
    add_member, decode_as, distinct, distinct_wire, not_in_catalog,
};
pub use crate::catalog::handled::{
    CatalogEntry, CatalogId, arguments, arguments_in, entries, ids, with_default_prefix,
};
pub use crate::catalog::member::ByCatalog;
#[cfg(feature = "schema")]
pub use crate::catalog::schema::{DescribedCatalog, EventSchema};
pub use crate::catalog::table::{
    CatalogTable, TypeTable, catalog_slots, consumed_slots, handled_slots,
};
#[cfg(not(feature = "schema"))]
pub use crate::catalog::undescribed::{DescribedCatalog, EventSchema};
pub use crate::catalog::wire::NamedCatalog;
pub use crate::catalog::{
    Catalog, Contract, Directly, EventMeta, HandledBy, HandlerResult, InTransaction, Includes,
    MemberOf, Module, SubsetOf,
};
pub use crate::engine::event_of_timer;
pub use crate::error::{BoxError, Error, Result};
pub use crate::event::envelope::{Envelope, RawPayload};
pub use crate::event::{Event, EventType, OrderingKey, Priority, Scheduling, apply, validated};
pub use crate::event::{hashed_type::HashedType, key::key_of};
pub use crate::publish::EventBatch;
pub use crate::registry::Backfill;
pub use crate::registry::context::{HandlerContext, context_without_bus};
pub use crate::registry::entry::{
    CallFn, ConsumerOptions, Consumers, DecodeFn, EntryGroup, SetTimeout, check,
};
pub use crate::registry::on_dead::OnDead;
pub use crate::registry::output::boxed;
pub use crate::registry::{
    Consumable, Consumer, Entry, FromDelivery, HandlerList, LentBy, Needs, Order, Parts,
};
pub use crate::retry::{Attempts, RetryOverrides};
pub use crate::store::{Family, IsolationLevel, TypeRef};
pub use crate::text::escaped::Escaped;
pub use crate::transport::memory::{InboxMemory, Presence, Witness};
pub use futures_util::future::BoxFuture;
#[cfg(feature = "cron")]
pub use relaybus_macros::cron_arguments;
pub use relaybus_macros::{handler_list, module_contract};
pub use std::boxed::Box;
pub use std::convert::From;
pub use std::future::Future;
pub use std::marker::{Send, Sync};
pub use std::option::Option::{self, None, Some};
pub use std::primitive::{bool, str, usize};
pub use std::result::Result as Outcome;
pub use std::sync::Arc;
pub use std::time::Duration;

/// Whether a handler's error is a postponement or a rate limit, even inside a wrapper. For `relaybus-testing`.
#[must_use]
pub fn asks_to_wait(error: &Error) -> bool {
    crate::error::Wait::of(error).is_some()
}

/// Adds a value, or replaces the value of its type. For `relaybus-testing`.
pub fn provide_state<T: ?Sized + Send + Sync + 'static>(
    states: &mut crate::registry::States,
    value: Arc<T>,
) {
    states.insert(value);
}
