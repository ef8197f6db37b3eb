//! Tracks the cluster's health from the clients' reports, for logs, error messages and readiness.
//!
//! A client reports a failed connection, but not its recovery. An error therefore signals `doubt`, and `connection.rs`
//! probes the cluster until it responds. A healthy cluster is not probed.

use std::sync::{Arc, Mutex};

use rdkafka::ClientContext;
use rdkafka::config::RDKafkaLogLevel as Level;
use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};
use tokio::sync::{Notify, watch};

use relaybus::__private::Escaped;

use crate::shared::background::lock;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Reach {
    Unknown,
    Up,
    Down,
    /// The login or the TLS handshake failed, for this reason.
    Rejected(String),
}

/// The last known connection state of the Kafka cluster. Clones share it.
#[derive(Clone)]
pub(super) struct Health {
    transport: Arc<str>,
    pub(super) reach: watch::Sender<Reach>,
    pub(super) doubt: Arc<Notify>,
    last_error: Arc<Mutex<Option<String>>>,
}

impl Health {
    pub(super) fn new(transport: &str) -> Self {
        Self {
            transport: transport.into(),
            reach: watch::Sender::new(Reach::Unknown),
            doubt: Arc::default(),
            last_error: Arc::default(),
        }
    }

    pub(super) fn is_up(&self) -> bool {
        *self.reach.borrow() == Reach::Up
    }

    pub(super) fn answered(&self) {
        if self.reach.send_replace(Reach::Up) != Reach::Up {
            *lock(&self.last_error) = None;
            tracing::info!(transport = %Escaped(&self.transport), "connected to Kafka");
        }
    }

    /// Marks the cluster as down, unless the state is `Rejected`, which is more specific.
    pub(super) fn unreachable(&self) {
        let is_news = self.reach.send_if_modified(|reach| {
            let is_news = matches!(reach, Reach::Unknown | Reach::Up);
            if is_news {
                *reach = Reach::Down;
            }
            is_news
        });
        if is_news {
            tracing::warn!(transport = %Escaped(&self.transport), "no Kafka broker is reachable");
        }
    }

    /// The likely cause of a timeout.
    pub(super) fn cause(&self) -> String {
        match &*lock(&self.last_error) {
            Some(error) => format!("the client's last error was `{error}`"),
            None if self.is_up() => "no connection error was reported, so check the brokers' logs".to_owned(),
            None => {
                "no broker is reachable, so check the broker addresses and whether the brokers require TLS or SASL"
                    .to_owned()
            }
        }
    }
}

impl ClientContext for Health {
    fn log(&self, level: Level, facility: &str, text: &str) {
        // Log these at debug level: the `error` callback already reports failures, and configuration warnings concern
        // only settings that relaybus chose.
        let is_known = matches!(facility, "FAIL" | "FATAL" | "CONFWARN");
        if is_known || matches!(level, Level::Notice | Level::Info | Level::Debug) {
            tracing::debug!(transport = %Escaped(&self.transport), facility, "{text}", text = Escaped(&text));
        } else {
            tracing::warn!(transport = %Escaped(&self.transport), facility, "{text}", text = Escaped(&text));
        }
    }

    fn error(&self, error: KafkaError, reason: &str) {
        let code = error.rdkafka_error_code().unwrap_or(Code::Unknown);
        if code != Code::AllBrokersDown {
            let before = lock(&self.last_error).replace(reason.to_owned());
            if before.as_deref() != Some(reason) {
                tracing::warn!(transport = %Escaped(&self.transport), ?code, "{reason}", reason = Escaped(&reason));
            }
        }
        match code {
            Code::AllBrokersDown => self.unreachable(),
            Code::Authentication | Code::SSL if !self.is_up() => {
                self.reach.send_replace(Reach::Rejected(reason.to_owned()));
            }
            // These errors come from a broker's response, so the cluster is reachable.
            Code::UnknownTopicOrPartition
            | Code::TopicAuthorizationFailed
            | Code::GroupAuthorizationFailed
            | Code::InconsistentGroupProtocol
            | Code::BadCompression => return,
            _ => {}
        }
        self.doubt.notify_one();
    }
}
