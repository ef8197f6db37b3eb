//! Handlers whose ids change because their code has moved.

use relaybus::admin::{Action, PauseTarget};
use relaybus::bus::RelayBusBuilder;
use relaybus::catalog::{CatalogOptions, HandlerResult};
use relaybus::{Envelope, HandlerContext, MemoryStore, catalog, consumer, consumers, handlers};

use super::{PLACED, Service, id, recording, started};
use crate::kit::{Placed, Shipped, placed};

const HERE: &str = "behaviour::subscriptions::derived_ids";
/// The id of a function that this program no longer has.
const BEFORE: &str = "behaviour::subscriptions::derived_ids::before";

#[consumer(Placed)]
async fn neighbour(_: Placed) {}

#[consumer(Placed, id = "billing.named")]
async fn named(_: Placed) {}

#[consumer(Placed)]
async fn after(_: Placed) {}

#[consumer(Placed, id = "behaviour::subscriptions::derived_ids::after")]
async fn separate(_: Placed) {}

#[consumer(Shipped)]
async fn other_type(_: Shipped) {}

#[catalog]
enum Orders {
    Placed(Placed),
}

/// [`Orders`] after its variant was renamed.
mod renamed {
    #[relaybus::catalog]
    pub(super) enum Orders {
        Created(crate::kit::Placed),
    }
}

/// Without `#[consumers]`, these handlers are not linked, like those of a program's earlier version.
macro_rules! implement {
    ($($name:ty),*) => {$(
        impl OrdersHandlers for $name {
            async fn on_placed(&self, _: &Envelope<Placed>, _: &HandlerContext) -> HandlerResult {
                Ok(())
            }
        }
    )*};
}
mod billing {
    pub(super) struct Handlers;
}
mod shipping {
    pub(super) struct Handlers;
}
implement!(billing::Handlers, shipping::Handlers);

impl renamed::OrdersHandlers for billing::Handlers {
    async fn on_created(&self, _: &Envelope<Placed>, _: &HandlerContext) -> HandlerResult {
        Ok(())
    }
}

struct Invoicing;

#[consumers(Orders)]
impl OrdersHandlers for Invoicing {
    async fn on_placed(&self, _: &Envelope<Placed>, _: &HandlerContext) -> HandlerResult {
        Ok(())
    }
}

type Builder = RelayBusBuilder<MemoryStore>;

fn with<T: Send + Sync + 'static>(
    service: &Service,
    handlers: T,
    options: CatalogOptions,
) -> Builder
where
    Orders: relaybus::catalog::HandledBy<T>,
{
    service
        .builder()
        .catalog_handlers::<Orders, T>(handlers.into(), options)
}

async fn start_error(builder: Builder) -> String {
    let bus = builder.build().unwrap();
    bus.start().await.unwrap_err().to_string()
}

/// Runs the commands that the error suggests for a change of id, and checks that no event is lost.
async fn change_id(service: &Service, old: &str, new: &str, builder: impl Fn() -> Builder) {
    let error: String = start_error(builder()).await;
    service
        .api()
        .publish_detached(placed("o", 1))
        .await
        .unwrap();
    let target = PauseTarget {
        handler: id(new),
        key: None,
    };
    let (from, to) = (id(old), id(new));
    let steps = [
        Action::Pause(target.clone()),
        Action::HandOver { from, to },
        Action::Resume(target),
    ];
    let mut worker = None;
    for action in steps {
        assert!(error.contains(&format!("`{}", action.command())), "{error}");
        service.act(action).await.unwrap();
        if worker.is_none() {
            worker = Some(started(builder()).await);
        }
    }
    assert_eq!(service.pending().await, 1);
    worker.unwrap().until_idle().await.unwrap();
    assert_eq!(
        (service.pending().await, service.subscribed().await),
        (0, vec![format!("{new} {PLACED}")])
    );
}

#[tokio::test(start_paused = true)]
async fn a_moved_function_is_rejected_before_it_subscribes() {
    let service = Service::new();
    service.subscribe(BEFORE, &[PLACED]).await;
    let moved = || service.builder().handlers(handlers![after]);
    let error = start_error(moved()).await;
    for cure in ["before", "after"] {
        assert!(
            error.contains(&format!("`id = \"{HERE}::{cure}\"`")),
            "{error}"
        );
    }
    moved().build().unwrap().drain().await.unwrap_err();
    assert_eq!(service.subscribed().await, [format!("{BEFORE} {PLACED}")]);
    change_id(&service, BEFORE, &format!("{HERE}::after"), moved).await;
}

#[tokio::test(start_paused = true)]
async fn deliveries_without_a_subscription_also_reveal_a_moved_function() {
    let service = Service::new();
    let old = service
        .plain()
        .handler(recording(BEFORE, &[PLACED]).0)
        .build()
        .unwrap();
    old.publish_detached(placed("o", 1)).await.unwrap();
    let error = start_error(service.builder().handlers(handlers![after])).await;
    assert!(error.contains("::before` to handle"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_handler_that_is_not_a_moved_function_starts() {
    let cases: [fn(Builder) -> Builder; 5] = [
        |bus| {
            bus.handlers(handlers![after])
                .handler(recording(BEFORE, &[PLACED]).0)
        },
        |bus| {
            bus.handlers(handlers![after])
                .leave_out([format!("{BEFORE}*")])
        },
        |bus| bus.handlers(handlers![separate]),
        |bus| bus.handlers(handlers![other_type]),
        |bus| bus.provide(Invoicing).handlers(handlers![Invoicing]),
    ];
    for case in cases {
        let service = Service::new();
        service.subscribe(BEFORE, &[PLACED]).await;
        started(case(service.builder())).await;
    }

    let service = Service::new();
    service.subscribe("another_crate::f", &[PLACED]).await;
    started(service.builder().handlers(handlers![after])).await;
}

#[tokio::test(start_paused = true)]
async fn two_jobs_of_one_program_are_not_taken_for_a_move() {
    let service = Service::new();
    let first = service.builder().handlers(handlers![neighbour]);
    first.build().unwrap().drain().await.unwrap();
    let second = service.builder().handlers(handlers![after]);
    second.build().unwrap().drain().await.unwrap();
    assert_eq!(service.subscribed().await.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_first_explicit_id_or_prefix_needs_a_hand_over() {
    let (service, old) = (Service::new(), format!("{HERE}::named"));
    service.subscribe(&old, &[PLACED]).await;
    change_id(&service, &old, "billing.named", || {
        service.builder().handlers(handlers![named])
    })
    .await;

    let service = Service::new();
    let billing = |options| with(&service, billing::Handlers, options);
    started(billing(CatalogOptions::new()))
        .await
        .stop()
        .await
        .unwrap();
    change_id(&service, "Orders.on_placed", "billing.on_placed", || {
        billing(CatalogOptions::new().prefix("billing"))
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_renamed_type_is_rejected_only_if_the_old_prefix_was_derived() {
    let service = Service::new();
    let renamed = || {
        service
            .builder()
            .provide(Invoicing)
            .handlers(handlers![Invoicing])
    };
    started(with(&service, billing::Handlers, CatalogOptions::new())).await;
    let error = start_error(renamed()).await;
    for cure in [r#"`prefix = "Orders"`"#, r#"`prefix = "Invoicing"`"#] {
        assert!(error.contains(cure), "{error}");
    }
    started(with(
        &service,
        billing::Handlers,
        CatalogOptions::new().prefix("Orders"),
    ))
    .await;
    started(renamed()).await;
}

#[tokio::test(start_paused = true)]
async fn a_renamed_variant_is_not_told_to_set_its_own_prefix_in_order_to_keep_its_id() {
    let service = Service::new();
    let old = started(with(&service, billing::Handlers, CatalogOptions::new())).await;
    old.stop().await.unwrap();
    let new = || {
        service
            .builder()
            .catalog_handlers::<renamed::Orders, billing::Handlers>(
                billing::Handlers.into(),
                CatalogOptions::new(),
            )
    };
    let error = start_error(new()).await;
    assert!(
        error.contains("to keep the old id, restore the variant's name"),
        "{error}"
    );
    change_id(&service, "Orders.on_placed", "Orders.on_created", new).await;
}

#[tokio::test(start_paused = true)]
async fn two_types_cannot_share_a_derived_prefix() {
    for cure in ["shipping", "Orders"] {
        let service = Service::new();
        for _ in 0..2 {
            started(with(&service, billing::Handlers, CatalogOptions::new()).reports(false)).await;
        }
        let error = start_error(with(&service, shipping::Handlers, CatalogOptions::new())).await;
        let other = format!("`{HERE}::billing::Handlers` has used the same id");
        assert!(
            error.contains(&other) && error.contains(r#"`prefix = "Orders"`"#),
            "{error}"
        );
        started(with(
            &service,
            shipping::Handlers,
            CatalogOptions::new().prefix(cure),
        ))
        .await;
    }
}
