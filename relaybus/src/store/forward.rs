//! A table of store operations, and the macros that generate delegating code from it.
//!
//! Two kinds of code delegate: the type-erased store (`any`), and wrapper stores, which are common in tests. When
//! [`EventStore`](super::EventStore) gains an operation, add it to the table and give it a line in `__unless_own`.
//!
//! Some operations are not in the table, such as the timers' writes, which a wrapper with its own `Family` cannot pass on.
//! `__forward_store` and `any` each forward those separately.

/// Generates the methods that a wrapper store delegates to its inner store.
///
/// Invoke the macro inside the wrapper's `impl` of [`EventStore`](super::EventStore), with the name of the field
/// that holds the inner store. After `except`, list the methods that the wrapper implements itself or leaves to the
/// trait's default:
///
/// ```
/// use relaybus::memory::{Memory, MemorySession, MemoryStore, MemoryTransaction};
/// use relaybus::store::{EventStore, forward_store};
///
/// struct Renamed {
///     inner: MemoryStore,
/// }
///
/// impl EventStore for Renamed {
///     type Family = Memory;
///     type Transaction = MemoryTransaction;
///     type Session = MemorySession;
///
///     fn name(&self) -> &'static str {
///         "renamed"
///     }
///
///     forward_store!(inner, except name);
/// }
/// assert_eq!(Renamed { inner: MemoryStore::new() }.name(), "renamed");
/// ```
///
/// To intercept every async operation, write `forward_store!(inner, through call, except name)`. Each operation
/// then goes through the wrapper's method `call`, which receives the operation's name and its future:
/// `async fn call<T>(&self, operation: &'static str, work: impl Future<Output = Result<T>>) -> Result<T>`.
///
/// A wrapper with its own `Family` or `subscription_store` reloads the subscriptions on a second connection, without a
/// timeout. Do not publish through one behind a pooler that can run out of server connections.
#[doc(hidden)]
#[macro_export]
macro_rules! __forward_store {
    ($inner:tt $(, through $call:ident)? $(, except $($own:ident),+)?) => {
        $crate::__store_operations! { [$crate::__forward] [$inner $($call)?] [$($($own)+)?] }
        $crate::__forward_timers! { [$inner $($call)?] [$($($own)+)?]
            put_timer(timer: &'a $crate::store::timers::TimerWrite<'a>) -> $crate::store::timers::TimerFound;
            take_timers(names: &'a [&'a str], now: $crate::clock::Timestamp) -> Vec<$crate::store::timers::StoredTimer>;
        }
        $crate::__unless_own! { server_time [$($($own)+)?] {
            $crate::__forward_timers! { [$inner] [$($($own)+)?] __server_time_in() -> ::core::option::Option<$crate::clock::Timestamp>; }
        } }
        // A wrapper that hides or replaces the subscriptions must not read those of its inner store.
        $crate::__unless_own! { subscription_store [$($($own)+)?] {
            $crate::__unless_own! { subscriptions_in [$($($own)+)?] {
                async fn __inner_subscriptions_in<'a>(
                    &'a self,
                    handle: <Self::Family as $crate::store::Family>::Handle<'a>,
                    batch: &'a $crate::store::AppendBatch,
                ) -> $crate::Result<Option<$crate::store::subscriptions::Versioned>> {
                    use $crate::store::timers::OtherFamily;
                    fn _uses<T: OtherFamily>() {}
                    $crate::__pass_on! { by family, self [$inner] subscriptions_in (handle, batch) }
                }
            } }
        } }
    };
}

/// Writes the wrapper's timer methods that take a handle. `timers::ForwardTimers` explains why they are not in the table.
#[doc(hidden)]
#[macro_export]
macro_rules! __forward_timers {
    ($to:tt $own:tt $($name:ident($($argument:ident: $type:ty),*) -> $result:ty;)*) => {
        $($crate::__unless_own! { $name $own {
            async fn $name<'a>(&'a self, handle: <Self::Family as $crate::store::Family>::Handle<'a> $(, $argument: $type)*) -> $crate::Result<$result> {
                use $crate::store::timers::OtherFamily;
                // Only a wrapper of another family needs the import. This keeps it from being reported as unused.
                fn _uses<T: OtherFamily>() {}
                $crate::__pass_on! { by family, self $to $name (handle $(, $argument)*) }
            }
        } })*
    };
}

/// The table. It hands itself to the macro that is named in the first brackets, behind the rest.
#[doc(hidden)]
#[macro_export]
macro_rules! __store_operations {
    ([$($write:tt)*] $($given:tt)*) => {
        $($write)*! { $($given)*
            // Answered at once.
            asked {
                name() -> &'static str;
                capabilities() -> $crate::store::Capabilities;
                handles() -> &'static [$crate::store::TypeRef];
                database() -> Option<&$crate::store::Database>;
                share() -> Option<&$crate::store::Share>;
                operate() -> Option<&dyn $crate::store::operate::AdminStore>;
                subscription_store() -> Option<&dyn $crate::store::subscriptions::SubscriptionStore>;
                is_serialization_failure(error: &(dyn std::error::Error + 'static)) -> bool;
                fault_in(error: &(dyn std::error::Error + 'static)) -> Option<$crate::store::StoreFault>;
                force_close() -> ();
            }
            // Answered by a future.
            called {
                setup() -> ();
                verify() -> ();
                append_alone(batch: &'a $crate::store::AppendBatch) -> $crate::store::Appended;
                inspect(lease: &'a $crate::store::Lease) -> $crate::store::LeaseState;
                list_deliveries(query: &'a $crate::store::DeliveryQuery, now: $crate::clock::Timestamp)
                    -> $crate::store::DeliveryPage;
                list_events(query: &'a $crate::store::EventQuery) -> $crate::store::EventPage;
                requeue(ids: &'a [$crate::store::DeliveryId], now: $crate::clock::Timestamp)
                    -> Vec<$crate::store::Requeued>;
                statistics(now: $crate::clock::Timestamp) -> $crate::store::Statistics;
                backlog() -> Vec<$crate::store::HandlerBacklog>;
                purge(request: &'a $crate::store::PurgeRequest) -> $crate::store::Purged;
                erase_payloads(request: &'a $crate::store::EraseRequest<'a>) -> u64;
                unerased_events(after: Option<&'a str>) -> $crate::store::operate::Page<$crate::event::EventId>;
                list_timers(query: &'a $crate::store::timers::TimerQuery) -> Vec<$crate::store::timers::StoredTimer>;
                server_time() -> Option<$crate::clock::Timestamp>;
                watch(wake: $crate::store::WakeUp) -> Option<$crate::store::WatchGuard>;
                close() -> ();
            }
            // As those, about a session or a transaction: the erased store writes these itself,
            // because it must find out whose they are.
            held {
                begin(options: &'a $crate::store::TransactionOptions) -> Self::Transaction;
                append(
                    handle: <Self::Family as $crate::store::Family>::Handle<'a>,
                    batch: &$crate::store::AppendBatch
                ) -> $crate::store::Appended;
                open_session(request: &'a $crate::store::SessionRequest) -> Self::Session;
                turn(session: &'a mut Self::Session, request: &'a $crate::store::TurnRequest<'a>)
                    -> $crate::store::Turn;
                settle(
                    session: &'a mut Self::Session,
                    settlements: &'a [$crate::store::Settlement],
                    now: $crate::clock::Timestamp
                ) -> Vec<$crate::store::Settled>;
                complete_in(
                    transaction: &'a mut Self::Transaction,
                    completed: &'a $crate::store::Completed,
                    now: $crate::clock::Timestamp
                ) -> $crate::store::Settled;
                close_session(session: Self::Session, now: $crate::clock::Timestamp) -> ();
            }
        }
    };
}

/// Writes the methods of a wrapper: those of the table without its own.
#[doc(hidden)]
#[macro_export]
macro_rules! __forward {
    ($to:tt $own:tt
        asked { $($ask:ident($($a:ident: $a_type:ty),*) -> $answer:ty;)* }
        called { $($call:ident($($c:ident: $c_type:ty),*) -> $result:ty;)* }
        held { $($hold:ident($($h:ident: $h_type:ty),*) -> $held:ty;)* }
    ) => {
        $($crate::__unless_own! { $ask $own {
            fn $ask(&self $(, $a: $a_type)*) -> $answer {
                $crate::__pass_on! { at once, self $to $ask ($($a),*) }
            }
        } })*
        $($crate::__unless_own! { $call $own {
            #[allow(clippy::needless_lifetimes, reason = "the table names them for all")]
            async fn $call<'a>(&'a self $(, $c: $c_type)*) -> $crate::Result<$result> {
                $crate::__pass_on! { self $to $call ($($c),*) }
            }
        } })*
        $($crate::__unless_own! { $hold $own {
            #[allow(clippy::needless_lifetimes, reason = "the table names them for all")]
            async fn $hold<'a>(&'a self $(, $h: $h_type)*) -> $crate::Result<$held> {
                $crate::__pass_on! { self $to $hold ($($h),*) }
            }
        } })*
    };
}

/// Calls the operation of the inner store, through a method of the wrapper if one is named.
#[doc(hidden)]
#[macro_export]
macro_rules! __pass_on {
    (at once, $this:tt [$inner:tt $($call:ident)?] $name:ident $arguments:tt) => {
        $this.$inner.$name $arguments
    };
    (by family, $this:tt [$inner:tt] $name:ident $arguments:tt) => {
        $this.$inner.__forward_timers::<Self::Family>().$name $arguments.await
    };
    (by family, $this:tt [$inner:tt $call:ident] $name:ident $arguments:tt) => {
        $this.$call(stringify!($name), $this.$inner.__forward_timers::<Self::Family>().$name $arguments).await
    };
    ($this:tt [$inner:tt] $name:ident $arguments:tt) => {
        $this.$inner.$name $arguments.await
    };
    ($this:tt [$inner:tt $call:ident] $name:ident $arguments:tt) => {
        $this.$call(stringify!($name), $this.$inner.$name $arguments).await
    };
}

/// The code, unless the operation is among the wrapper's own. A macro cannot compare two names, so
/// each has a line here.
#[doc(hidden)]
#[macro_export]
macro_rules! __unless_own {
    ($name:ident [] { $($code:tt)* }) => { $($code)* };
    (name [name $($more:ident)*] $code:tt) => {};
    (capabilities [capabilities $($more:ident)*] $code:tt) => {};
    (handles [handles $($more:ident)*] $code:tt) => {};
    (database [database $($more:ident)*] $code:tt) => {};
    (operate [operate $($more:ident)*] $code:tt) => {};
    (subscription_store [subscription_store $($more:ident)*] $code:tt) => {};
    (subscriptions_in [subscriptions_in $($more:ident)*] $code:tt) => {};
    (__server_time_in [__server_time_in $($more:ident)*] $code:tt) => {};
    (share [share $($more:ident)*] $code:tt) => {};
    (is_serialization_failure [is_serialization_failure $($more:ident)*] $code:tt) => {};
    (fault_in [fault_in $($more:ident)*] $code:tt) => {};
    (force_close [force_close $($more:ident)*] $code:tt) => {};
    (setup [setup $($more:ident)*] $code:tt) => {};
    (verify [verify $($more:ident)*] $code:tt) => {};
    (append_alone [append_alone $($more:ident)*] $code:tt) => {};
    (inspect [inspect $($more:ident)*] $code:tt) => {};
    (list_deliveries [list_deliveries $($more:ident)*] $code:tt) => {};
    (list_events [list_events $($more:ident)*] $code:tt) => {};
    (requeue [requeue $($more:ident)*] $code:tt) => {};
    (statistics [statistics $($more:ident)*] $code:tt) => {};
    (backlog [backlog $($more:ident)*] $code:tt) => {};
    (purge [purge $($more:ident)*] $code:tt) => {};
    (erase_payloads [erase_payloads $($more:ident)*] $code:tt) => {};
    (unerased_events [unerased_events $($more:ident)*] $code:tt) => {};
    (put_timer [put_timer $($more:ident)*] $code:tt) => {};
    (take_timers [take_timers $($more:ident)*] $code:tt) => {};
    (list_timers [list_timers $($more:ident)*] $code:tt) => {};
    (server_time [server_time $($more:ident)*] $code:tt) => {};
    (watch [watch $($more:ident)*] $code:tt) => {};
    (close [close $($more:ident)*] $code:tt) => {};
    (begin [begin $($more:ident)*] $code:tt) => {};
    (append [append $($more:ident)*] $code:tt) => {};
    (open_session [open_session $($more:ident)*] $code:tt) => {};
    (turn [turn $($more:ident)*] $code:tt) => {};
    (settle [settle $($more:ident)*] $code:tt) => {};
    (complete_in [complete_in $($more:ident)*] $code:tt) => {};
    (close_session [close_session $($more:ident)*] $code:tt) => {};
    ($name:ident [$other:ident $($more:ident)*] $code:tt) => {
        $crate::__unless_own! { $name [$($more)*] $code }
    };
}
