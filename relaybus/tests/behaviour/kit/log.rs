//! Captures the log output of a test's own thread.

use std::fmt;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};

use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::DefaultGuard;
use tracing::{Dispatch, Event, Level, Metadata, Subscriber};

/// The captured log lines, each as `message field=value ..`, followed by ` in ` and its span if it
/// has one.
pub(crate) struct Logged {
    heard: Arc<Mutex<Heard>>,
    _guard: DefaultGuard,
}

#[derive(Default)]
struct Heard {
    lines: Vec<String>,
    spans: Vec<String>,
    entered: Vec<usize>,
}

impl Logged {
    /// Captures lines at `warn` and above.
    pub(crate) fn capture() -> Self {
        Self::up_to(Level::WARN)
    }

    /// Captures lines and spans at this level and above.
    pub(crate) fn up_to(level: Level) -> Self {
        // `tracing` caches whether each log statement is enabled. With one subscriber, another
        // test's thread could cache "disabled". A second subscriber makes `tracing` ask all
        // subscribers.
        static SECOND: LazyLock<Dispatch> =
            LazyLock::new(|| Dispatch::new(Capture(Level::ERROR, Arc::default())));
        LazyLock::force(&SECOND);
        let heard = Arc::<Mutex<Heard>>::default();
        Self {
            heard: heard.clone(),
            _guard: tracing::subscriber::set_default(Capture(level, heard)),
        }
    }

    pub(crate) fn with(&self, text: &str) -> Vec<String> {
        self.heard
            .lock()
            .unwrap()
            .lines
            .iter()
            .filter(|line| line.contains(text))
            .cloned()
            .collect()
    }

    /// Every span that was opened, as `name field=value ..`.
    pub(crate) fn spans(&self) -> Vec<String> {
        self.heard.lock().unwrap().spans.clone()
    }
}

struct Capture(Level, Arc<Mutex<Heard>>);

impl Capture {
    fn heard(&self) -> std::sync::MutexGuard<'_, Heard> {
        self.1.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct Line(String);

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        if field.name() == "message" {
            self.0.insert_str(0, &format!("{value:?}"));
        } else {
            self.0.push_str(&format!(" {}={value:?}", field.name()));
        }
    }
}

impl Subscriber for Capture {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() <= self.0
    }

    fn new_span(&self, span: &Attributes<'_>) -> Id {
        let mut line = Line(span.metadata().name().to_owned());
        span.record(&mut line);
        let mut heard = self.heard();
        heard.spans.push(line.0);
        Id::from_u64(heard.spans.len() as u64)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        let mut line = Line(String::new());
        event.record(&mut line);
        let mut heard = self.heard();
        if let Some(&span) = heard.entered.last() {
            line.0.push_str(&format!(" in {}", heard.spans[span - 1]));
        }
        heard.lines.push(line.0);
    }

    fn enter(&self, span: &Id) {
        self.heard()
            .entered
            .push(usize::try_from(span.into_u64()).unwrap());
    }

    fn exit(&self, _: &Id) {
        self.heard().entered.pop();
    }
}
