//! Declares or finds an exchange. One that exists is used however its owner declared it.
//!
//! The client and the broker log every rejected request as an error, including the check for a missing exchange. So
//! an exchange is declared the first time, and checked for once it is known to exist.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use lapin::options::ExchangeDeclareOptions;
use lapin::types::{FieldTable, ShortString};
use lapin::{Channel, ExchangeKind};
use relaybus::Result;

use super::connection::{Link, close_channel};
use super::error::{
    ACCESS_REFUSED, NOT_FOUND, PRECONDITION_FAILED, cannot, reply_code, unavailable,
};

#[derive(Clone)]
pub(super) struct Exchange {
    pub(super) name: ShortString,
    /// `None` for an exchange that only its owner may declare.
    kind: Option<ExchangeKind>,
    /// Whether the exchange has ever been declared or found. Clones share the flag.
    has_existed: Arc<AtomicBool>,
}

impl Exchange {
    pub(super) fn new(name: ShortString, kind: Option<ExchangeKind>) -> Self {
        Self {
            name,
            kind,
            has_existed: Arc::default(),
        }
    }

    pub(super) fn is_foreign(&self) -> bool {
        self.kind.is_none()
    }

    /// Declares the exchange or checks that it exists. `advice` is appended to the error message for a missing
    /// exchange.
    pub(super) async fn ensure(&self, link: &Link, advice: &str) -> Result<()> {
        let name = &self.name;
        let channel = self.channel(link).await.map_err(|error| match (&self.kind, reply_code(&error)) {
            (None, Some(NOT_FOUND)) => unavailable(format!(
                "the broker is reachable, but the exchange `{name}` does not exist, and `existing_exchange` never declares it: start the service that owns it{advice}"
            )),
            (None, _) => cannot(&format!("find the exchange `{name}`"), &error),
            (Some(_), _) => cannot(&format!("declare the exchange `{name}`"), &error),
        })?;
        close_channel(&channel).await;
        Ok(())
    }

    /// Declares or finds the exchange, and returns a new channel.
    pub(super) async fn channel(&self, link: &Link) -> lapin::Result<Channel> {
        if self.kind.is_none() || self.has_existed.load(Relaxed) {
            match self.request(link, None).await {
                Err(error) if self.kind.is_some() && is_rejection(&error) => {}
                found => return found,
            }
        }
        let channel = match self.request(link, self.kind.clone()).await {
            Err(rejection) if is_rejection(&rejection) => match self.request(link, None).await {
                Err(error) if is_rejection(&error) => Err(rejection),
                found => found,
            },
            declared => declared,
        }?;
        self.has_existed.store(true, Relaxed);
        Ok(channel)
    }

    /// Declares the exchange on a new channel. Without a `kind`, it only checks that the exchange exists.
    async fn request(&self, link: &Link, kind: Option<ExchangeKind>) -> lapin::Result<Channel> {
        let options = ExchangeDeclareOptions {
            passive: kind.is_none(),
            durable: true,
            ..Default::default()
        };
        let channel = link.channel().await?;
        channel
            .exchange_declare(
                self.name.clone(),
                kind.unwrap_or_default(),
                options,
                FieldTable::default(),
            )
            .await?;
        Ok(channel)
    }
}

fn is_rejection(error: &lapin::Error) -> bool {
    matches!(
        reply_code(error),
        Some(ACCESS_REFUSED | NOT_FOUND | PRECONDITION_FAILED)
    )
}
