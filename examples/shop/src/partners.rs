//! The HTTP client for two external services: an email provider and a warehouse.

use relaybus::{BoxError, Error};
use reqwest::StatusCode;
use serde_json::{Value, json};
use uuid::Uuid;

pub struct Partners {
    pub http: reqwest::Client,
    pub mail_url: String,
    pub warehouse_url: String,
}

impl Partners {
    pub async fn mail(&self, key: &str, to: &str, text: &str) -> Result<(), BoxError> {
        self.post(&self.mail_url, key, &json!({ "to": to, "text": text }))
            .await
    }

    pub async fn ship(&self, key: &str, order_id: Uuid) -> Result<(), BoxError> {
        self.post(&self.warehouse_url, key, &json!({ "order_id": order_id }))
            .await
    }

    /// Sends a request. The idempotency key is the same in every attempt of a delivery, so the receiving service can
    /// ignore duplicates.
    async fn post(&self, url: &str, key: &str, body: &Value) -> Result<(), BoxError> {
        let response = self
            .http
            .post(url)
            .header("idempotency-key", key)
            .json(body)
            .send()
            .await?;
        let status = response.status();
        let is_retryable = matches!(
            status,
            StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS
        );
        if status.is_client_error() && !is_retryable {
            // A retry would be rejected too, so dead-letter the delivery immediately.
            return Err(
                Error::non_retryable(format!("{url} rejected the request: {status}")).into(),
            );
        }
        response.error_for_status()?;
        tracing::info!(url, "request succeeded");
        Ok(())
    }
}
