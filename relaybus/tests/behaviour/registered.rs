//! Handlers declared with `#[consumer]`: their arguments, and the mistakes that make `build` fail.

use relaybus::memory::MemoryTransaction;
use relaybus::{
    Envelope, Handler, HandlerContext, MemoryStore, RelayBus, Result, State, consumer, consumers,
    handlers, store::EventStore,
};

use crate::kit::{Note, Placed, Seen, memory, note, placed, refusal};

struct Mailer {
    sent: Seen,
}

#[consumer(Placed, id = "orders.mail")]
async fn mail(
    event: &Envelope<Placed>,
    mailer: State<Mailer>,
    bus: State<RelayBus>,
    context: &HandlerContext,
) -> Result {
    mailer.sent.push(format!(
        "mail {} {}",
        event.payload.order_id,
        context.handler()
    ));
    bus.publish_detached(note("mailed")).await.map(drop)
}

#[consumer(Note, id = "notes.keep")]
async fn keep(note: Note, mailer: State<Mailer>, typed: State<RelayBus<MemoryStore>>) {
    mailer.sent.push(format!(
        "note {} {}",
        note.text,
        typed.store().parts().backend.name()
    ));
}

#[consumer(Placed, id = "orders.record", transactional)]
async fn record(event: Placed, tx: &mut MemoryTransaction, mailer: State<Mailer>) {
    let (seen, order) = (mailer.sent.clone(), event.order_id);
    tx.on_commit(move || seen.push(format!("recorded {order}")));
}

#[tokio::test(start_paused = true)]
async fn a_handler_receives_its_declared_arguments_including_the_bus() {
    let seen = Seen::default();
    let bus = memory()
        .provide(Mailer { sent: seen.clone() })
        .handlers(handlers![mail, keep, record])
        .build()
        .unwrap();
    bus.publish_detached(placed("o-1", 1)).await.unwrap();
    assert_eq!(bus.drain().await.unwrap(), 3);
    let mut all = seen.all();
    all.sort();
    assert_eq!(
        all,
        ["mail o-1 orders.mail", "note mailed memory", "recorded o-1"]
    );
}

#[tokio::test(start_paused = true)]
async fn a_handler_that_is_listed_twice_is_registered_once() {
    let bus = memory()
        .provide(Mailer {
            sent: Seen::default(),
        })
        .handlers(handlers![mail])
        .handlers(handlers![mail])
        .build()
        .unwrap();
    assert_eq!(bus.handlers().len(), 1);
}

#[test]
fn all_registration_errors_are_reported_together_before_any_work_begins() {
    let silent = |id: &str| Handler::new(id, |_: Envelope<Note>, _| async {});
    let builder = RelayBus::builder(MemoryStore::new())
        .handlers(handlers![mail, record])
        .handler(silent("twice"))
        .handler(silent("twice"))
        .handler(silent("orders.mail"))
        .handler(silent(""))
        .handler(silent("a#b"))
        .handler(silent("relaybus.transport:kafka:orders"))
        .handler(silent("no time").timeout(std::time::Duration::ZERO))
        .handler(silent("no slots").concurrency(0))
        .handler(silent("no attempts").retry(crate::kit::limited(0)))
        .route(relaybus::Route::to("kafka", "orders").event::<Placed>());
    let message = refusal(builder);
    let mailer = std::any::type_name::<Mailer>();
    let place = |line: &str| line.contains("registered.rs:");
    let lines: Vec<&str> = message.lines().collect();
    assert_eq!(lines[0], "this bus cannot start:");
    let expected = [
        "  - `` is not a handler id: use 1 to 255 bytes without `#` and control characters, such as `shipping.ship`",
        "  - `a#b` is not a handler id: use 1 to 255 bytes without `#` and control characters, such as `shipping.ship`",
        "  - concurrency of handler `no slots` is 0: expected at least 1",
        &format!(
            "  - handler `orders.mail` takes `State<{mailer}>`, which was not provided: call `.provide(..)` on the builder with a value of exactly this type"
        ),
        &format!(
            "  - handler `orders.record` takes `State<{mailer}>`, which was not provided: call `.provide(..)` on the builder with a value of exactly this type"
        ),
        "  - handler id `orders.mail` is used twice",
        "  - handler id `relaybus.transport:kafka:orders` starts with the prefix that is reserved for routes: choose a different id",
        "  - handler id `twice` is used twice (a closure, a closure): give one of the handlers a different id",
        "  - retry of handler `no attempts`: `attempts` is 0, expected at least 1",
        "  - route to `orders` needs the transport `kafka`, which the bus does not have: add it with `.transport(..)`",
        "  - timeout of handler `no time` is below 1ms: set it to at least 1ms, or remove the timeout",
    ];
    assert_eq!(lines.len() - 1, expected.len(), "{message}");
    for (line, expected) in lines[1..].iter().zip(expected) {
        assert!(
            *line == expected || (place(line) && line.starts_with(expected)),
            "{line}\n{expected}"
        );
    }
}

struct Depot;

#[consumers]
impl Depot {
    #[consumer(Placed, id = "depot.pick")]
    async fn pick(&self, _: Placed) {}
}

#[test]
fn the_build_error_names_a_handler_type_without_a_provided_instance() {
    let message = refusal(memory().handlers(handlers![Depot]));
    let depot = std::any::type_name::<Depot>();
    let expected = format!(
        "handler `depot.pick` is a method of `{depot}`, but no instance of that type was provided: pass one to `.provide(..)` on the builder"
    );
    assert!(message.contains(&expected), "{message}");
    memory()
        .handlers(handlers![Depot])
        .provide(Depot)
        .build()
        .unwrap();
}
