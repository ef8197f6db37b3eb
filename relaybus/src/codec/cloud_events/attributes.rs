//! The attributes of a CloudEvent, wherever they were found, and the event that they are.

use std::borrow::Cow;

use super::source;
use crate::clock::formats;
use crate::codec::message::headers_of;
use crate::codec::{Binding, Message, Refusal};
use crate::event::{Envelope, OrderingKey};

pub(super) const VERSION: &str = "1.0";

/// The header for a subject that is not the ordering key.
const SUBJECT: &str = "subject";

/// Attributes by their names in the specification; those of relaybus are extensions of it.
#[derive(Default)]
pub(super) struct Attributes<'m> {
    pub(super) specversion: Option<Cow<'m, str>>,
    pub(super) id: Option<Cow<'m, str>>,
    pub(super) event_type: Option<Cow<'m, str>>,
    pub(super) source: Option<Cow<'m, str>>,
    pub(super) time: Option<Cow<'m, str>>,
    pub(super) subject: Option<Cow<'m, str>>,
    pub(super) data_content_type: Option<Cow<'m, str>>,
    source_name: Option<Cow<'m, str>>,
    pub(super) correlation_id: Option<Cow<'m, str>>,
    causation_id: Option<Cow<'m, str>>,
    /// `dataschema`, and the extensions of others. They become headers.
    pub(super) extensions: Vec<(String, String)>,
}

impl<'m> Attributes<'m> {
    /// Takes in an attribute. One that is there twice could be read either way.
    pub(super) fn set(
        &mut self,
        name: &str,
        value: impl Into<Cow<'m, str>>,
    ) -> Result<(), Refusal> {
        let known: [(&str, &mut Option<Cow<'m, str>>); 10] = [
            ("specversion", &mut self.specversion),
            ("id", &mut self.id),
            ("type", &mut self.event_type),
            ("source", &mut self.source),
            ("time", &mut self.time),
            ("subject", &mut self.subject),
            ("datacontenttype", &mut self.data_content_type),
            (source::NAME, &mut self.source_name),
            ("correlationid", &mut self.correlation_id),
            ("causationid", &mut self.causation_id),
        ];
        let found = known
            .into_iter()
            .find(|(known, _)| known.eq_ignore_ascii_case(name));
        match found {
            None => self
                .extensions
                .push((name.to_owned(), value.into().into_owned())),
            Some((_, slot @ None)) => *slot = Some(value.into()),
            Some((name, Some(_))) => {
                return Err(Refusal::new(format!(
                    "the CloudEvent has the attribute `{name}` twice"
                )));
            }
        }
        Ok(())
    }

    /// Adds the event type to a refusal, so that a service without a handler for it ignores the message.
    pub(super) fn refuse(&self, refusal: Refusal) -> Refusal {
        match &self.event_type {
            Some(event_type) => refusal.for_type(event_type),
            None => refusal,
        }
    }

    /// The event, with this payload and the headers that travelled beside the attributes.
    pub(super) fn into_event(
        self,
        message: &Message<'_>,
        payload: &str,
        headers: Vec<(String, String)>,
    ) -> Result<Envelope, Refusal> {
        match self.specversion.as_deref() {
            Some(VERSION) => {}
            Some(other) => {
                return Err(Refusal::new(format!(
                    "the CloudEvent has version `{other}`, expected `{VERSION}`"
                )));
            }
            None => {
                return Err(
                    "the message is not a CloudEvent: it has no attribute `specversion`".into(),
                );
            }
        }
        let id = required("id", self.id)?;
        let event_type = required("type", self.event_type)?;
        let source = required("source", self.source)?;
        let occurred_at = match &self.time {
            None => None,
            Some(text) => Some(time_of(text, message.binding).ok_or_else(|| {
                Refusal::new(format!(
                    "the CloudEvent's time `{text}` is not an RFC 3339 timestamp"
                ))
            })?),
        };
        let mut event = message.event(&id, &event_type, payload, occurred_at)?;
        let name = self
            .source_name
            .filter(|name| source::as_uri(name) == source);
        event.set_source(name.unwrap_or(source));
        let mut all: Vec<(String, String)> = self.extensions;
        all.extend(headers);
        // A record key decides the partition and so the order. The subject is the key only where there is none.
        if let Some(subject) = non_empty(self.subject) {
            event.key = event.key.or_else(|| OrderingKey::new(&*subject).ok());
            if event.key.as_ref().map(OrderingKey::as_str) != Some(&subject) {
                all.push((SUBJECT.to_owned(), subject.into_owned()));
            }
        }
        if let Some(correlation) = non_empty(self.correlation_id) {
            event.correlation_id = correlation.into();
        }
        event.causation_id = non_empty(self.causation_id).map(Into::into);
        event.headers = headers_of(all)?;
        Ok(event)
    }
}

/// AMQP has a type for points in time, which some SDKs write: it comes as a number of milliseconds.
fn time_of(text: &str, binding: Binding) -> Option<crate::clock::Timestamp> {
    formats::read(text)
        .or_else(|| formats::read_count(text, 1_000).filter(|_| binding == Binding::Amqp))
}

fn required<'m>(name: &str, value: Option<Cow<'m, str>>) -> Result<Cow<'m, str>, Refusal> {
    non_empty(value)
        .ok_or_else(|| Refusal::new(format!("the CloudEvent has no attribute `{name}`")))
}

fn non_empty(value: Option<Cow<'_, str>>) -> Option<Cow<'_, str>> {
    value.filter(|value| !value.is_empty())
}
