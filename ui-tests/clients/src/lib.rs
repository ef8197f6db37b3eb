//! A stub with the name of a real HTTP client. That is enough for the lint, which recognizes clients by name.

/// A stub HTTP client.
#[derive(Clone, Debug, Default)]
pub struct Client;

impl Client {
    /// Creates a client.
    #[must_use]
    pub fn new() -> Self {
        Self
    }

    /// Sends nothing.
    pub async fn get(&self, url: &str) -> usize {
        get(url).await
    }
}

/// Sends nothing.
pub async fn get(url: &str) -> usize {
    std::future::ready(url.len()).await
}
