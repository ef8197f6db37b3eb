//! The lines that this process logs. The AMQP client logs on its own threads, so the subscriber is global.

use std::io;
use std::sync::{Mutex, Once};

use crate::rig::Rig;

static LINES: Mutex<Vec<String>> = Mutex::new(Vec::new());

pub(crate) struct Logs;

impl Logs {
    pub(crate) fn capture() -> Self {
        static INSTALLED: Once = Once::new();
        let subscriber = tracing_subscriber::fmt().with_max_level(tracing::Level::DEBUG);
        INSTALLED.call_once(|| subscriber.with_writer(|| Self).init());
        Self
    }

    /// The errors that name one of the rig's exchanges or queues, except that of a starting member's check for a successor.
    pub(crate) fn errors_about(&self, rig: &Rig) -> Vec<String> {
        let mut errors = self.with(&["ERROR", &rig.exchange]);
        errors.retain(|error| !error.contains(&format!("no queue '{}'", rig.queue(".ordered"))));
        errors
    }

    /// The lines that contain all of these texts.
    pub(crate) fn with(&self, texts: &[&str]) -> Vec<String> {
        let mut lines = LINES.lock().unwrap().clone();
        lines.retain(|line| texts.iter().all(|text| line.contains(text)));
        lines
    }
}

impl io::Write for Logs {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        LINES
            .lock()
            .unwrap()
            .push(String::from_utf8_lossy(line).into());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
