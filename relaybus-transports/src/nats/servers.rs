//! Splits a list of URLs into addresses and a login. No error quotes a URL, because it may contain a password.

use async_nats::ServerAddr;
use percent_encoding::percent_decode_str;
use relaybus::{Error, Result};

/// What a URL has before its `@`.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Login {
    Password { user: String, password: String },
    Token(String),
}

pub(super) struct Servers {
    /// These have no credentials, so the client cannot log any.
    pub(super) addresses: Vec<ServerAddr>,
    pub(super) login: Option<Login>,
}

impl Servers {
    pub(super) fn parse(urls: &str) -> Result<Self> {
        let (mut addresses, mut common) = (Vec::new(), None::<Login>);
        for (number, url) in (1..).zip(urls.split(',')) {
            let (address, login) = parse_one(url.trim()).ok_or_else(|| {
                Error::configuration(format!(
                    "NATS URL number {number} is invalid: write `nats://host:4222` or `tls://user:password@host:4222`, separate URLs with commas, and percent-encode special characters in credentials"
                ))
            })?;
            if login.is_some() && common.is_some() && login != common {
                return Err(Error::configuration(
                    "the NATS URLs have different credentials: use the same ones for every server",
                ));
            }
            addresses.push(address);
            common = common.or(login);
        }
        Ok(Self {
            addresses,
            login: common,
        })
    }

    /// The hosts and ports, for messages.
    pub(super) fn names(&self) -> String {
        let name = |address: &ServerAddr| format!("{}:{}", address.host(), address.port());
        let names: Vec<String> = self.addresses.iter().map(name).collect();
        names.join(",")
    }
}

fn parse_one(text: &str) -> Option<(ServerAddr, Option<Login>)> {
    // An unescaped `,`, `/`, `?` or `#` in a credential would turn its beginning into a host name.
    if text.contains('@') && !text.contains("://") || text.contains(['?', '#']) {
        return None;
    }
    let address: ServerAddr = text.parse().ok()?;
    if address.is_websocket() || address.host().is_empty() {
        return None;
    }
    let decoded = |text: &str| Some(percent_decode_str(text).decode_utf8().ok()?.into_owned());
    let login = match (address.username(), address.password()) {
        (Some(user), Some(password)) => Some(Login::Password {
            user: decoded(user)?,
            password: decoded(password)?,
        }),
        (Some(token), None) | (None, Some(token)) => Some(Login::Token(decoded(token)?)),
        (None, None) => None,
    };
    let mut url = address.into_inner();
    if !matches!(url.path(), "" | "/") {
        return None;
    }
    url.set_password(None).and(url.set_username("")).ok()?;
    Some((ServerAddr::from_url(url).ok()?, login))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_decoded_and_removed_from_the_addresses() {
        let servers = Servers::parse("nats://me:a%2Cb@one:1, tls://two,three:3").unwrap();
        assert_eq!(servers.names(), "one:1,two:4222,three:3");
        assert_eq!(servers.addresses[0].as_url_str(), "nats://one:1");
        let (user, password) = ("me".to_owned(), "a,b".to_owned());
        assert!(servers.login == Some(Login::Password { user, password }));
        let login = Servers::parse("nats://t0ken@one").unwrap().login;
        assert!(login == Some(Login::Token("t0ken".to_owned())));
    }

    #[test]
    fn an_invalid_url_is_rejected_without_being_quoted() {
        for urls in [
            "",
            "nats://a,",
            "http://me:s3cret@a",
            "ws://me:s3cret@a",
            "nats://s3cret,x@a",
            "nats://s3cret/x@a",
            "nats://s3cret#x@a",
            "nats://me:12?s3cret@a",
            "nats://me:s3cret@a:port",
            "nats://me:s3cret@a,nats://me:other@b",
        ] {
            let error = Servers::parse(urls).err().unwrap();
            assert_eq!(error.code(), "RELAYBUS_CONFIGURATION", "{urls}");
            assert!(!format!("{error} {error:?}").contains("s3cret"), "{error}");
        }
    }
}
