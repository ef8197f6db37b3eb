//! Parses the SMTP URL and opens authenticated connections to that server.

use std::path::Path;

use lettre::transport::smtp::Error;
use lettre::transport::smtp::authentication::{Credentials, DEFAULT_MECHANISMS};
use lettre::transport::smtp::client::{AsyncSmtpConnection, Certificate, TlsParameters};
use lettre::transport::smtp::extension::ClientId;
use percent_encoding::percent_decode_str;
use url::Url;

use crate::Result;

const URL_FORMAT: &str = "write `smtps://user:password@host:465` for TLS, `smtp://user:password@host:587?tls=required` \
    for STARTTLS, or `smtp://host:25` for plain text, with the user and password percent-encoded";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Encryption {
    None,
    StartTls,
    Tls,
}

/// An SMTP server and the way to log in to it.
pub(crate) struct Server {
    pub(super) host: String,
    port: u16,
    encryption: Encryption,
    tls: TlsParameters,
    credentials: Option<Credentials>,
}

impl Server {
    /// Parses `url`, and trusts the certificate authority in `ca_file` besides the public ones. No error quotes the
    /// URL, because it may contain a password.
    pub(crate) fn new(url: &str, ca_file: Option<&Path>) -> Result<Self> {
        let invalid = || format!("the SMTP URL is not valid: {URL_FORMAT}");
        let url = Url::parse(url).map_err(|_| invalid())?;
        let (encryption, default_port) =
            match (url.scheme(), url.path(), url.query(), url.fragment()) {
                ("smtp", "" | "/", None, None) => (Encryption::None, 25),
                ("smtp", "" | "/", Some("tls=required"), None) => (Encryption::StartTls, 587),
                ("smtps", "" | "/", None, None) => (Encryption::Tls, 465),
                _ => return Err(invalid().into()),
            };
        let decode = |text| {
            percent_decode_str(text)
                .decode_utf8()
                .map(String::from)
                .map_err(|_| invalid())
        };
        let credentials = match (url.username(), url.password().unwrap_or_default()) {
            ("", "") => None,
            (user, password) => Some(Credentials::new(decode(user)?, decode(password)?)),
        };
        if credentials.is_some() && encryption == Encryption::None {
            return Err("the SMTP URL would send its password in plain text: use `smtps://`, or add `?tls=required`".into());
        }
        let host = url.host_str().ok_or_else(invalid)?.trim_matches(['[', ']']);
        Ok(Self {
            host: host.to_owned(),
            port: url.port().unwrap_or(default_port),
            encryption,
            tls: tls_parameters(host, ca_file)?,
            credentials,
        })
    }

    pub(super) async fn connect(&self) -> Result<AsyncSmtpConnection, Error> {
        let hello: ClientId = ClientId::default();
        let tls: Option<TlsParameters> =
            (self.encryption == Encryption::Tls).then(|| self.tls.clone());
        let address: (&str, u16) = (&self.host, self.port);
        let mut connection =
            AsyncSmtpConnection::connect_tokio1(address, None, &hello, tls, None).await?;
        if self.encryption == Encryption::StartTls {
            connection.starttls(self.tls.clone(), &hello).await?;
        }
        if let Some(credentials) = &self.credentials {
            connection.auth(DEFAULT_MECHANISMS, credentials).await?;
        }
        Ok(connection)
    }
}

fn tls_parameters(host: &str, ca_file: Option<&Path>) -> Result<TlsParameters> {
    let mut builder = TlsParameters::builder(host.to_owned());
    if let Some(path) = ca_file {
        let read = || -> Result<Certificate> { Ok(Certificate::from_pem(&std::fs::read(path)?)?) };
        builder = builder.add_root_certificate(read().map_err(|error| {
            format!(
                "cannot read the certificate `{}` ({error}): set `--smtp-ca` to a PEM file",
                path.display()
            )
        })?);
    }
    Ok(builder.build()?)
}
