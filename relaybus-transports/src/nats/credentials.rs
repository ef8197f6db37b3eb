//! Answers the server's authentication challenge. No error quotes a credential.

use std::path::{Path, PathBuf};

use async_nats::Auth;
use nkeys::KeyPair;
use relaybus::{Error, Result};

use super::options::NatsOptions;
use super::servers::Login;

#[derive(Clone)]
pub(super) struct Credentials {
    login: Option<Login>,
    file: Option<PathBuf>,
    seed: Option<String>,
}

impl Credentials {
    pub(super) fn new(options: &NatsOptions, login: Option<Login>) -> Result<Self> {
        if options.credentials_file.is_some() && options.nkey.is_some() {
            return Err(Error::configuration(
                "the NATS transport has both `credentials_file` and `nkey`: set only one of them",
            ));
        }
        let credentials = Self {
            login,
            file: options.credentials_file.clone(),
            seed: options.nkey.clone(),
        };
        credentials.answer(b"").map_err(Error::configuration)?;
        Ok(credentials)
    }

    /// Runs for each connection, because the client would read a credentials file only once.
    pub(super) fn answer(&self, nonce: &[u8]) -> Result<Auth, String> {
        let mut auth = Auth::new();
        match self.login.clone() {
            Some(Login::Password { user, password }) => {
                (auth.username, auth.password) = (Some(user), Some(password));
            }
            Some(Login::Token(token)) => auth.token = Some(token),
            None => {}
        }
        let key = if let Some(file) = &self.file {
            let (jwt, key) = read(file)?;
            auth.jwt = Some(jwt);
            key
        } else if let Some(seed) = &self.seed {
            let key = key_of(seed.trim()).ok_or(
                "the value of `nkey` is not a user's seed: pass the text that starts with `SU`",
            )?;
            auth.nkey = Some(key.public_key());
            key
        } else {
            return Ok(auth);
        };
        let signature = key.sign(nonce);
        auth.signature = Some(signature.map_err(|_| "the NATS seed cannot sign: replace it")?);
        Ok(auth)
    }
}

/// The JWT and the seed each follow a line such as `-----BEGIN NATS USER JWT-----`.
fn read(file: &Path) -> Result<(String, KeyPair), String> {
    // The path is not shown, in case the caller passed the file's contents.
    let text = std::fs::read_to_string(file).map_err(|error| {
        format!("cannot read the file of `credentials_file` ({error}): pass the path of a readable `.creds` file")
    })?;
    let lines = || text.lines().map(str::trim);
    let mut values = lines()
        .zip(lines().skip(1))
        .filter(|(line, _)| line.starts_with("---") && line.contains("BEGIN"))
        .map(|(_, value)| value);
    let found = values
        .next()
        .map(str::to_owned)
        .zip(values.next().and_then(key_of));
    found.ok_or_else(|| {
        "the file of `credentials_file` lacks a user's JWT or seed: create it with `nsc generate creds`".to_owned()
    })
}

fn key_of(seed: &str) -> Option<KeyPair> {
    seed.starts_with("SU")
        .then(|| KeyPair::from_seed(seed).ok())?
}
