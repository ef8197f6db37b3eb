//! Follows a subject that moves to another stream.
//!
//! **A group reads the stream that its record names until that stream is finished,** and only then the one that captures the
//! subject. A stream is finished if it is gone, or if its consumer is drained and has been compared with the inbox. The
//! order therefore holds if the group was stopped during the move, or its database is restored from before it.

use relaybus::__private::InboxMemory;
use relaybus::Result;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::consumer::Consumer;
use super::position::Position;
use super::reader::Reader;
use super::stream_checks::Routing;
use super::subject;

/// The stream from which a group reads a filter.
#[derive(Serialize, Deserialize)]
struct Source {
    filter: String,
    stream: String,
}

impl Reader {
    /// Switches to the recorded stream, if the consumer was declared on another one.
    pub(super) async fn return_to_former_stream(&mut self) -> Result<()> {
        let inbox = self.inbox.clone();
        if !self.routing.is_next
            && let Some(memory) = inbox.__memory()
            && let Some(mut sources) = self.load::<Source>(memory, &self.sources_scope()).await?
        {
            let Consumer {
                subject, stream, ..
            } = &self.consumer;
            // Moving a part of a wildcard splits the destination, whose parts have no record yet.
            let is_known = sources.iter().any(|one| one.filter == *subject);
            sources.retain(|one| {
                one.filter == *subject || !is_known && subject::overlap(&one.filter, subject)
            });
            let former = sources.into_iter().find(|one| one.stream != *stream);
            self.routing.is_recorded = is_known && former.is_none();
            if let Some(Source { stream, .. }) = former
                && self
                    .connection
                    .stream_if_permitted(&stream)
                    .await?
                    .is_some()
            {
                let consumer = Consumer {
                    stream,
                    ..self.consumer.clone()
                };
                consumer.create(&self.connection).await?;
                self.switch_to(consumer);
                self.routing.has_moved = true;
            }
        }
        self.routing.is_next = true;
        Ok(())
    }

    /// Replaces a consumer that was deleted, or whose stream `is_finished`.
    pub(super) async fn declare_again(&mut self, is_finished: bool) -> Result<()> {
        let Consumer { group, subject, .. } = &self.consumer;
        let consumer = Consumer::declare(&self.connection, group, subject).await?;
        self.switch_to(consumer);
        self.routing.is_next = is_finished;
        self.report_settings(None, None);
        Ok(())
    }

    fn switch_to(&mut self, consumer: Consumer) {
        if consumer.stream != self.consumer.stream {
            self.position = Position::default();
        }
        (self.consumer, self.routing) = (consumer, Routing::new());
        self.position.is_verified = false;
    }

    pub(super) async fn record_stream(&mut self, memory: &dyn InboxMemory) {
        if self.routing.is_recorded || self.routing.has_moved {
            return;
        }
        let Consumer {
            subject: filter,
            stream,
            ..
        } = self.consumer.clone();
        let (scope, source) = (self.sources_scope(), Source { filter, stream });
        let named = (source.filter.clone(), json!(source));
        match memory.save_positions(&scope, vec![named]).await {
            Ok(()) => self.routing.is_recorded = true,
            Err(error) => self.position.warn_once(&error),
        }
    }

    /// The scope of a position has a stream's name where this has `*`, which no name contains.
    fn sources_scope(&self) -> String {
        format!("{} * {}", self.consumer.group, self.connection.options.name)
    }
}
