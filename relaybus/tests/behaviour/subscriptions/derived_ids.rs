//! Handlers whose ids change because their code has moved.

use relaybus::admin::{Action, HandlerId};
use relaybus::bus::RelayBusBuilder;
use relaybus::catalog::HandlerResult;
use relaybus::clock::Timestamp;
use relaybus::store::EventStore;
use relaybus::store::operate::{Existing, ReportKind};
use relaybus::{Envelope, HandlerContext, MemoryStore, catalog, consumer, consumers, handlers};

use super::{PLACED, Service, recording, started};
use crate::kit::{Placed, Shipped, pass, placed, secs};

const HERE: &str = "behaviour::subscriptions::derived_ids";

#[consumer(Placed)]
async fn before(_: Placed) {}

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

macro_rules! declare {
    ($($name:ident $(, $prefix:literal)?;)*) => {$(
        struct $name;
        #[consumers(Orders $(, prefix = $prefix)?)]
        impl OrdersHandlers for $name {
            async fn on_placed(&self, _: &Envelope<Placed>, _: &HandlerContext) -> HandlerResult {
                Ok(())
            }
        }
    )*};
}
declare! { Billing; Invoicing; Named, "named"; Cured, "Billing"; }

async fn start_error(builder: RelayBusBuilder<MemoryStore>) -> String {
    builder
        .build()
        .unwrap()
        .start()
        .await
        .unwrap_err()
        .to_string()
}

#[tokio::test(start_paused = true)]
async fn a_moved_function_is_rejected_before_it_subscribes() {
    let service = Service::new();
    started(service.builder().handlers(handlers![before])).await;
    let moved = || service.builder().handlers(handlers![after, other_type]);
    let error = start_error(moved()).await;
    for cure in ["before", "after"] {
        assert!(
            error.contains(&format!("`id = \"{HERE}::{cure}\"`")),
            "{error}"
        );
    }
    moved().build().unwrap().drain().await.unwrap_err();
    assert_eq!(
        service.subscribed().await,
        [format!("{HERE}::before {PLACED}")]
    );
}

#[tokio::test(start_paused = true)]
async fn deliveries_without_a_subscription_also_reveal_a_moved_function() {
    let service = Service::new();
    let old = service.plain().handlers(handlers![before]).build().unwrap();
    old.publish_detached(placed("o", 1)).await.unwrap();
    let error = start_error(service.builder().handlers(handlers![after])).await;
    assert!(error.contains("::before` to handle"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_handler_that_is_not_a_moved_function_starts() {
    type Case = fn(RelayBusBuilder<MemoryStore>) -> RelayBusBuilder<MemoryStore>;
    let cases: [Case; 5] = [
        |bus| bus.handlers(handlers![before, after]),
        |bus| {
            bus.handlers(handlers![after])
                .leave_out([format!("{HERE}::before")])
        },
        |bus| bus.handlers(handlers![separate]),
        |bus| bus.handlers(handlers![other_type]),
        |bus| bus.provide(Billing).handlers(handlers![Billing]),
    ];
    for case in cases {
        let service = Service::new();
        started(service.builder().handlers(handlers![before])).await;
        started(case(service.builder())).await;
    }

    let service = Service::new();
    started(
        service
            .builder()
            .handler(recording("another_crate::f", &[PLACED]).0),
    )
    .await;
    started(service.builder().handlers(handlers![after])).await;
}

#[tokio::test(start_paused = true)]
async fn two_workers_that_ran_without_subscriptions_can_both_subscribe() {
    let service = Service::new();
    started(service.plain().handlers(handlers![after])).await;
    started(service.builder().handlers(handlers![before])).await;
    started(service.builder().handlers(handlers![after])).await;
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
    started(service.builder().provide(Named).handlers(handlers![Named])).await;
    let old = started(
        service
            .builder()
            .provide(Billing)
            .handlers(handlers![Billing]),
    )
    .await;
    old.stop().await.unwrap();
    let error = start_error(renamed()).await;
    for cure in [r#"`prefix = "Billing"`"#, r#"`prefix = "Invoicing"`"#] {
        assert!(error.contains(cure), "{error}");
    }
    let handler = HandlerId::new("Billing.on_placed").unwrap();
    let unsubscribe = Action::Unsubscribe {
        handler,
        event_type: None,
        discard: false,
    };
    service.act(unsubscribe).await.unwrap();
    started(renamed()).await;
}

#[tokio::test(start_paused = true)]
async fn types_of_one_name_in_two_crates_cannot_share_a_derived_prefix() {
    let service = Service::new();
    let billing = || {
        service
            .builder()
            .provide(Billing)
            .handlers(handlers![Billing])
    };
    started(billing()).await;
    started(billing()).await;
    let all = Timestamp::EPOCH..Timestamp::MAX;
    let mut reports = service
        .store
        .parts()
        .admin
        .reports(ReportKind::Worker, all, 9)
        .await
        .unwrap();
    for report in &mut reports {
        report.body = report
            .body
            .replace(r#""derivedIn":"behaviour""#, r#""derivedIn":"shop""#);
    }
    service
        .store
        .parts()
        .admin
        .put_reports(&reports, Existing::Replace)
        .await
        .unwrap();
    let error = start_error(billing()).await;
    assert!(error.contains("the crate `shop`"), "{error}");
    pass(secs(1)).await;
    started(service.builder().provide(Cured).handlers(handlers![Cured])).await;
}
