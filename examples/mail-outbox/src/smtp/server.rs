//! Parses the SMTP URL and opens authenticated connections to that server.

use std::path::Path;

use lettre::transport::smtp::Error;
use lettre::transport::smtp::authentication::{Credentials, DEFAULT_MECHANISMS};
use lettre::transport::smtp::client::{AsyncSmtpConnection, Certificate, TlsParameters};
use lettre::transport::smtp::extension::ClientId;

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
        let (encryption, default_port, authority) = split_scheme(url).ok_or_else(invalid)?;
        let (credentials, address) = match authority.rsplit_once('@') {
            Some((login, address)) => (Some(credentials(login).ok_or_else(invalid)?), address),
            None => (None, authority),
        };
        if credentials.is_some() && encryption == Encryption::None {
            return Err("the SMTP URL would send its password in plain text: use `smtps://`, or add `?tls=required`".into());
        }
        let (host, port) = host_and_port(address, default_port).ok_or_else(invalid)?;
        Ok(Self {
            host: host.to_owned(),
            port,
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

/// Returns the encryption, its default port, and the `user:password@host:port` part.
fn split_scheme(url: &str) -> Option<(Encryption, u16, &str)> {
    let (scheme, rest) = url.split_once("://")?;
    let (authority, query) = rest.split_once('?').unwrap_or((rest, ""));
    let authority: &str = authority.trim_end_matches('/');
    match (scheme, query) {
        ("smtp", "") => Some((Encryption::None, 25, authority)),
        ("smtp", "tls=required") => Some((Encryption::StartTls, 587, authority)),
        ("smtps", "") => Some((Encryption::Tls, 465, authority)),
        _ => None,
    }
}

fn credentials(login: &str) -> Option<Credentials> {
    let (user, password) = login.split_once(':')?;
    Some(Credentials::new(
        percent_decode(user)?,
        percent_decode(password)?,
    ))
}

fn percent_decode(text: &str) -> Option<String> {
    let mut parts = text.split('%');
    let mut bytes: Vec<u8> = parts.next()?.into();
    for part in parts {
        let (digits, rest) = part.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        bytes.extend(rest.bytes());
    }
    String::from_utf8(bytes).ok()
}

fn host_and_port(address: &str, default_port: u16) -> Option<(&str, u16)> {
    let (host, port): (&str, u16) = match address.rsplit_once(':') {
        Some((host, port)) if !address.ends_with(']') => (host, port.parse().ok()?),
        _ => (address, default_port),
    };
    if let Some(ipv6) = host.strip_prefix('[') {
        let ipv6: &str = ipv6.strip_suffix(']')?;
        return ipv6
            .parse::<std::net::Ipv6Addr>()
            .ok()
            .map(|_| (ipv6, port));
    }
    let is_name = |c: char| c.is_ascii_alphanumeric() || ".-_".contains(c);
    (!host.is_empty() && host.chars().all(is_name)).then_some((host, port))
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
