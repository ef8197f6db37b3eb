//! The client's TLS settings.
//!
//! The client asks rustls for the process's default crypto provider. rustls panics if there is none and the
//! application's dependencies enable both `ring` and `aws-lc-rs`, as MongoDB's driver does beside this transport.

use std::sync::Arc;

use async_nats::rustls::crypto::{CryptoProvider, ring};
use async_nats::rustls::{ClientConfig, RootCertStore};
use async_nats::{ConnectOptions, ServerAddr};
use relaybus::{Error, Result};

use super::options::NatsOptions;

/// Sets up TLS with the installed crypto provider, or else with `ring`.
pub(super) fn configure(
    mut client: ConnectOptions,
    options: &NatsOptions,
    addresses: &[ServerAddr],
) -> Result<ConnectOptions> {
    if options.ca_file.is_none() && options.identity.is_none() {
        // A server can require TLS although no URL does.
        client = client.tls_client_config(with_system_roots()?);
        let is_required: bool = addresses.iter().any(ServerAddr::tls_required);
        return Ok(if is_required {
            client
        } else {
            client.tls_optional()
        });
    }
    // Only the client's own configuration reads renewed files at each reconnection, and works where some system
    // certificate is unreadable. That configuration needs a default provider. An installed one stays.
    drop(fallback_provider().install_default());
    if let Some(file) = options.ca_file.clone() {
        client = client.add_root_certificates(file);
    }
    if let Some((certificate, key)) = options.identity.clone() {
        client = client.add_client_certificate(certificate, key);
    }
    Ok(client.require_tls(true))
}

/// Installs no provider, so that the application can still install its own.
fn with_system_roots() -> Result<ClientConfig> {
    let provider: Arc<CryptoProvider> =
        CryptoProvider::get_default().map_or_else(|| Arc::new(fallback_provider()), Arc::clone);
    let mut roots: RootCertStore = RootCertStore::empty();
    // The client reports unreadable certificates at a handshake. A connection without TLS needs none.
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| {
            Error::configuration(format!(
                "rustls cannot use the installed crypto provider ({error}): install one that supports TLS 1.2 or 1.3"
            ))
        })?;
    Ok(builder.with_root_certificates(roots).with_no_client_auth())
}

#[allow(
    deprecated,
    reason = "`ring` is the client's default, so `aws-lc-rs` would make an application's own NATS client panic"
)]
fn fallback_provider() -> CryptoProvider {
    ring::default_provider()
}
