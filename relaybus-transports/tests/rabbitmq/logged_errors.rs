//! The errors that this process logs. The AMQP client logs on its own threads, so the subscriber is global.

use std::io;
use std::sync::{Mutex, Once};

use crate::rig::Rig;

static LINES: Mutex<Vec<String>> = Mutex::new(Vec::new());

pub(crate) struct LoggedErrors;

impl LoggedErrors {
    pub(crate) fn capture() -> Self {
        static INSTALLED: Once = Once::new();
        let errors = tracing_subscriber::fmt().with_max_level(tracing::Level::ERROR);
        INSTALLED.call_once(|| errors.with_writer(|| Self).init());
        Self
    }

    /// The errors that name one of the rig's exchanges or queues.
    pub(crate) fn about(&self, rig: &Rig) -> Vec<String> {
        let mut lines = LINES.lock().unwrap().clone();
        lines.retain(|line| line.contains(&rig.exchange));
        lines
    }
}

impl io::Write for LoggedErrors {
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
