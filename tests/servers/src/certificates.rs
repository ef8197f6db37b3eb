//! Uses `openssl` to create a certificate authority, and certificates for a local server and a client.

use std::io::{Error, Result};
use std::path::PathBuf;
use std::process::Command;

use crate::machine::{Folder, run};
use crate::{programs, tools};

/// PEM files that are deleted on drop. Their names are `ca`, `server` and `client`.
#[derive(Debug)]
pub struct Certificates(Folder);

impl Certificates {
    /// Creates the certificates. The server's certificate is for `localhost` and `127.0.0.1`.
    ///
    /// # Errors
    /// When `openssl` is missing or fails.
    pub fn new() -> Result<Self> {
        let openssl = programs::ensure("openssl", "leave out the tests of TLS", || {
            tools::on_path("openssl")
        })
        .map_err(|error| Error::other(error.to_string()))?;
        let made = Self(Folder::new("certificates")?);
        for name in ["ca", "server", "client"] {
            let mut request = Command::new(&openssl);
            request.args(
                "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30".split(' '),
            );
            request.args(["-subj", &format!("/CN={name}")]);
            request
                .arg("-out")
                .arg(made.certificate(name))
                .arg("-keyout")
                .arg(made.key(name));
            if name != "ca" {
                request
                    .arg("-CA")
                    .arg(made.certificate("ca"))
                    .arg("-CAkey")
                    .arg(made.key("ca"));
                request.args(["-addext", "basicConstraints=critical,CA:FALSE"]);
                request.args(["-addext", "subjectAltName=DNS:localhost,IP:127.0.0.1"]);
            }
            run(&mut request)?;
        }
        Ok(made)
    }

    /// The path of the certificate with this name.
    pub fn certificate(&self, name: &str) -> PathBuf {
        self.0.path().join(format!("{name}.pem"))
    }

    /// The path of the private key with this name, in PKCS #8 format.
    pub fn key(&self, name: &str) -> PathBuf {
        self.0.path().join(format!("{name}.key"))
    }
}
