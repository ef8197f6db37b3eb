//! Secrets in handlers' errors and in URLs stay out of logs, traces, observers, the store and admin views.

use std::sync::Arc;

use relaybus::event::EventType;
use relaybus::observe::{ErrorInfo, HandlerFinished, Observer};
use relaybus::registry::HandlerId;
use relaybus::trace::{TraceSpan, Tracer};
use relaybus::{BoxError, Envelope, Error, Event, Handler};

use crate::kit::{Logged, Seen, memory};

#[derive(Event, serde::Serialize, serde::Deserialize)]
#[event("reset.v1")]
struct Reset {
    token: String,
    links: Vec<String>,
}

#[derive(Clone)]
struct Errors(Seen);

impl Tracer for Errors {
    fn publish(&self, _: &[EventType]) -> Box<dyn TraceSpan> {
        Box::new(self.clone())
    }

    fn send(&self, _: &str, _: &str, _: &Envelope) -> Box<dyn TraceSpan> {
        Box::new(self.clone())
    }

    fn process(&self, _: &HandlerId, _: u32, _: &Envelope) -> Box<dyn TraceSpan> {
        Box::new(self.clone())
    }
}

impl TraceSpan for Errors {
    fn headers(&self) -> Vec<(String, String)> {
        Vec::new()
    }

    fn in_scope(&self, poll: &mut dyn FnMut()) {
        poll();
    }

    fn finish(self: Box<Self>, error: Option<&Error>) {
        self.0.push(format!("{error:?}"));
    }
}

impl Observer for Errors {
    fn handler_finished(&self, report: &HandlerFinished<'_>) {
        self.0.push(ErrorInfo::of(report.error.unwrap()).to_json());
    }
}

#[tokio::test(start_paused = true)]
async fn a_secret_in_an_error_or_a_link_is_shown_nowhere() {
    let (log, spans, observed) = (
        Logged::up_to(tracing::Level::TRACE),
        Seen::default(),
        Seen::default(),
    );
    let handler = Handler::new("mail", async |event: Envelope<Reset>, _| {
        let Reset { token, links } = event.payload;
        let url = "https://me:QQ1@mail.example/send?api_key=QQ2&page=7";
        let text = format!("rejected {token}, QQ4 and {} at {url}: no", links[0]);
        match event.id.as_str() {
            "gives-up" => Err::<(), BoxError>(Error::non_retryable(text).into()),
            "panics" => panic!("{text}"),
            _ => Err(text.into()),
        }
    });
    let bus = memory()
        .handler(handler)
        .tracer(Arc::new(Errors(spans.clone())));
    let bus = bus
        .observer(Arc::new(Errors(observed.clone())))
        .build()
        .unwrap();
    let links = [
        "https://shop.example/reset?lang=de&token=QQ4",
        "<a href=\"/verify?user=1&amp;code=QQ5\">",
        "https://files.example/a?X-Amz-Signature=QQ6#access_token=QQ7",
    ];
    let ids = ["fails", "gives-up", "panics"];
    for id in ids {
        let (token, links) = ("QQ3".to_owned(), links.map(str::to_owned).into());
        bus.publish_detached(Reset { token, links })
            .id(id)
            .await
            .unwrap();
    }
    bus.drain().await.unwrap();

    let (mut viewed, mut stored) = (Vec::new(), Vec::new());
    for id in ids {
        let id = format!("mail#{id}").parse().unwrap();
        viewed.push(format!("{:?}", bus.admin().explain(&id).await.unwrap()));
        let raw = bus.admin().hide_nothing().explain(&id).await.unwrap();
        assert!(raw.event.unwrap().payload.unwrap().contains("QQ7"));
        stored.push(raw.delivery.unwrap().error.unwrap().message);
    }
    assert!(stored[1].starts_with("the handler gave up"), "{stored:?}");
    assert!(observed.all().concat().contains("RELAYBUS_NON_RETRYABLE"));
    for shown in [log.with(""), observed.all(), spans.all(), viewed, stored] {
        let all = shown.join("\n");
        assert!(!all.contains("QQ"), "{all}");
        assert!(
            all.matches("api_key=[hidden]&page=7: no").count() >= 3,
            "{all}"
        );
    }
}
