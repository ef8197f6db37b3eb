//! The builder of the NATS transport.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use relaybus::codec::{CloudEvents, Codec};
use relaybus::{Error, Result};

/// Leaves room for a destination in a consumer's name.
const MAX_GROUP_BYTES: usize = 100;

/// The settings of a [`NatsTransport`](super::NatsTransport), which
/// [`NatsTransport::builder`](super::NatsTransport::builder) returns.
#[derive(Clone)]
#[must_use]
pub struct NatsOptions {
    pub(super) urls: String,
    pub(super) name: String,
    pub(super) group: Option<String>,
    pub(super) codec: Arc<dyn Codec>,
    pub(super) credentials_file: Option<PathBuf>,
    pub(super) nkey: Option<String>,
    pub(super) ca_file: Option<PathBuf>,
    pub(super) identity: Option<(PathBuf, PathBuf)>,
}

impl NatsOptions {
    pub(super) fn new(urls: String) -> Self {
        Self {
            urls,
            name: "nats".to_owned(),
            group: None,
            codec: Arc::new(CloudEvents::Binary),
            credentials_file: None,
            nkey: None,
            ca_file: None,
            identity: None,
        }
    }

    /// Sets the name by which routes and subscriptions refer to this transport. Defaults to `nats`.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = name.into();
        self
    }

    /// Sets the group that receives, usually the service's name. Each group gets every message, and its members share
    /// one durable consumer per destination. A transport that only sends needs no group.
    pub fn group(mut self, group: impl Into<String>) -> Self {
        self.group = Some(group.into());
        self
    }

    /// Sets the message format. Defaults to [`CloudEvents::Binary`].
    pub fn codec(mut self, codec: impl Codec) -> Self {
        self.codec = Arc::new(codec);
        self
    }

    /// Authenticates with a `.creds` file, which has a user's JWT and seed. The file is read again for each connection,
    /// so it can be replaced while the service runs.
    pub fn credentials_file(mut self, file: impl AsRef<Path>) -> Self {
        self.credentials_file = Some(file.as_ref().to_owned());
        self
    }

    /// Authenticates with a user's NKey seed, which starts with `SU`.
    pub fn nkey(mut self, seed: impl Into<String>) -> Self {
        self.nkey = Some(seed.into());
        self
    }

    /// Requires TLS, and trusts the certificate authorities in this PEM file instead of the system's.
    pub fn tls_ca_file(mut self, file: impl AsRef<Path>) -> Self {
        self.ca_file = Some(file.as_ref().to_owned());
        self
    }

    /// Requires TLS, and presents the client certificate and private key in these PEM files.
    pub fn tls_identity(mut self, certificate: impl AsRef<Path>, key: impl AsRef<Path>) -> Self {
        self.identity = Some((certificate.as_ref().to_owned(), key.as_ref().to_owned()));
        self
    }

    pub(super) fn check(&self) -> Result<()> {
        let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        if let Some(group) = &self.group
            && !((1..=MAX_GROUP_BYTES).contains(&group.len()) && group.bytes().all(is_legal))
        {
            return Err(Error::configuration(format!(
                "`{group}` is not a valid NATS group: use up to {MAX_GROUP_BYTES} letters, digits, dashes and underscores"
            )));
        }
        let identity = self.identity.as_ref();
        for (what, file) in [
            ("the file of `tls_ca_file`", self.ca_file.as_ref()),
            (
                "the certificate of `tls_identity`",
                identity.map(|files| &files.0),
            ),
            ("the key of `tls_identity`", identity.map(|files| &files.1)),
        ] {
            // The path is not shown, in case the caller passed the file's contents.
            if let Some(Err(error)) = file.map(std::fs::read) {
                return Err(Error::configuration(format!(
                    "cannot read {what} ({error}): pass the path of a readable PEM file"
                )));
            }
        }
        Ok(())
    }
}

/// Omits the URLs and the seed, which are credentials.
impl fmt::Debug for NatsOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NatsOptions")
            .field("name", &self.name)
            .field("group", &self.group)
            .finish_non_exhaustive()
    }
}
