//! The servers that tests share, either for one test run or until they are stopped explicitly.
//!
//! Each server has an environment variable for its address. If the variable is set, it takes precedence, so the same
//! tests can run against the containers of `compose.yaml` or your own server.
//!
//! A server stops with the process that started it, so [`Service::up`] starts a background *holder* process. The holder
//! locks the file `alive`, and keeps its server running while the file `address` exists.

use std::any::Any;
use std::fs::{self, File};
use std::io::{Error, Result};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};

use crate::machine::{lock, variable};
use crate::mongodb;
use crate::process::{apart, eventually};

/// A kind of server.
#[derive(Clone, Copy, Debug)]
pub struct Service {
    /// Its name, here and in `compose.yaml`.
    pub name: &'static str,
    /// The environment variable that contains the server's address.
    pub variable: &'static str,
    /// Installs the server if necessary, starts it, and waits until it responds.
    pub start: fn() -> Result<Started>,
}

/// A running server of any kind, which stops on drop.
pub struct Started {
    address: String,
    process: Option<u32>,
    _server: Box<dyn Any + Send>,
}

impl Started {
    /// Wraps a server that listens at `address`. Dropping `server` must stop it.
    pub fn new(address: impl Into<String>, server: impl Any + Send) -> Self {
        Self {
            address: address.into(),
            process: None,
            _server: Box::new(server),
        }
    }

    /// Records the id of the server's main process.
    pub(crate) fn in_process(self, process: Option<u32>) -> Self {
        Self { process, ..self }
    }

    /// The server's address, in the format of its environment variable.
    pub fn address(&self) -> &str {
        &self.address
    }
}

/// The servers that one test run uses.
pub struct Running(Vec<(Service, Started)>);

impl Running {
    /// Starts in parallel the services whose environment variable is not set.
    ///
    /// # Errors
    /// When a server does not start. The others are then stopped.
    pub fn start(services: &[Service]) -> Result<Self> {
        std::thread::scope(|threads| {
            let starts: Vec<_> = services
                .iter()
                .map(|service| threads.spawn(|| Ok((*service, service.given_or_started()?))))
                .collect();
            let servers = starts.into_iter().map(|start| {
                start
                    .join()
                    .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
            });
            servers.collect::<Result<_>>().map(Self)
        })
    }

    /// The name and the main process of each server that this run has started.
    pub fn processes(&self) -> impl Iterator<Item = (&'static str, u32)> {
        self.0
            .iter()
            .filter_map(|(service, server)| Some((service.name, server.process?)))
    }

    /// Every variable with its value, as [`Command::envs`] takes them.
    pub fn variables(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.0
            .iter()
            .map(|(service, server)| (service.variable, server.address()))
    }
}

impl Service {
    /// The address of the server for a test: the one that the variable names, else the one of
    /// `cargo xtask services up`, else a new one that ends with this process.
    ///
    /// All calls in a process return the same address. Pass it on to a child process, which might
    /// otherwise start another server.
    ///
    /// # Errors
    /// When a new server does not start.
    pub fn shared(&self) -> Result<String> {
        static FOUND: Mutex<Vec<(&str, Started)>> = Mutex::new(Vec::new());
        let mut found = FOUND.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, server)) = found.iter().find(|(name, _)| *name == self.name) {
            return Ok(server.address.clone());
        }
        // The server of `services up` may have another version than the requested one.
        let wants_version =
            self.name == mongodb::SERVICE.name && variable(mongodb::VERSION_VARIABLE).is_some();
        let server = if variable(self.variable).is_none()
            && !wants_version
            && let Some(address) = self.status()?
        {
            Started::new(address, ())
        } else {
            self.given_or_started()?
        };
        let address = server.address.clone();
        found.push((self.name, server));
        Ok(address)
    }

    /// The server that the environment names, or else a new one. Tests use [`Self::shared`].
    ///
    /// # Errors
    /// When it does not start.
    pub fn given_or_started(&self) -> Result<Started> {
        match variable(self.variable) {
            Some(address) => Ok(Started::new(address, ())),
            None => (self.start)().map_err(|error| {
                Error::other(format!(
                    "{} does not start, and {} names no other: {error}",
                    self.name, self.variable
                ))
            }),
        }
    }

    /// The address of a server that outlives this process. If there is none yet, `holder` is started: a program that
    /// calls [`Self::hold`].
    ///
    /// # Errors
    /// When the holder exits. The error contains its output.
    pub fn up(&self, holder: &mut Command) -> Result<String> {
        let _turn = lock(&self.file("turn")?)?;
        if let Some(address) = self.status()? {
            return Ok(address);
        }
        // Remove the address file that a killed holder may have left.
        let _ = fs::remove_file(self.file("address")?);
        let said = self.file("output")?;
        apart(holder).stdin(Stdio::null()).stdout(Stdio::null());
        let mut holder = holder.stderr(File::create(&said)?).spawn()?;
        // There is no timeout, because the holder may have to download the server first.
        while !eventually(|| !matches!((holder.try_wait(), self.status()), (Ok(None), Ok(None)))) {}
        self.status()?
            .ok_or_else(|| Error::other(fs::read_to_string(said).unwrap_or_default()))
    }

    /// Starts a server, and keeps it running until [`Self::down`] is called.
    ///
    /// # Errors
    /// When the server does not start, or another process already runs it.
    pub fn hold(&self) -> Result<()> {
        let alive = File::create(self.file("alive")?)?;
        alive.try_lock()?;
        let server = (self.start)()?;
        let (draft, address) = (self.file("draft")?, self.file("address")?);
        fs::write(&draft, server.address())?;
        fs::rename(draft, &address)?;
        while !eventually(|| !address.exists()) {}
        Ok(())
    }

    /// The address of the server that [`Self::up`] started, if it is running.
    ///
    /// # Errors
    /// When the temporary folder cannot be written.
    pub fn status(&self) -> Result<Option<String>> {
        let alive = File::create(self.file("alive")?)?;
        let address = fs::read_to_string(self.file("address")?).ok();
        Ok(address.filter(|_| alive.try_lock_shared().is_err()))
    }

    /// Stops the server that [`Self::up`] started, and deletes its data. Returns `false` if there was none.
    ///
    /// # Errors
    /// When the temporary folder cannot be written.
    pub fn down(&self) -> Result<bool> {
        let _turn = lock(&self.file("turn")?)?;
        let runs = self.status()?.is_some();
        if runs {
            fs::remove_file(self.file("address")?)?;
            lock(&self.file("alive")?)?;
        }
        Ok(runs)
    }

    /// The folder has the user's name, so that several people on one machine do not share servers. The test of
    /// `examples/shop`, which does not depend on this crate, reads `postgres.address` too.
    fn file(&self, name: &str) -> Result<PathBuf> {
        let user = variable("USER").or_else(|| variable("LOGNAME"));
        let folder = std::env::temp_dir().join(format!(
            "relaybus-services-{}",
            user.as_deref().unwrap_or("tests")
        ));
        fs::create_dir_all(&folder)?;
        Ok(folder.join(format!("{}.{name}", self.name)))
    }
}

#[cfg(test)]
mod tests {
    use super::{File, Service, Started, fs, variable};
    use crate::machine::free_port;

    /// A fake service that gets a new address each time it starts.
    fn service(name: &str, variable: &'static str) -> Service {
        Service {
            name: format!("{name}-{}", std::process::id()).leak(),
            variable,
            start: || Ok(Started::new(format!("new:{}", free_port()?), ())),
        }
    }

    fn look_up(service: Service, holder_is_alive: bool) -> String {
        let files = ["alive", "address"].map(|name| service.file(name).unwrap());
        let alive = File::create(&files[0]).unwrap();
        if holder_is_alive {
            alive.lock().unwrap();
        }
        fs::write(&files[1], "up").unwrap();
        let address = service.shared().unwrap();
        for file in files {
            fs::remove_file(file).unwrap();
        }
        address
    }

    #[test]
    fn tests_prefer_the_env_var_then_a_running_server_then_a_new_server() {
        const UNSET: &str = "RELAYBUS_TEST_UNSET";
        assert_eq!(
            Some(look_up(service("given", "PATH"), true)),
            variable("PATH")
        );
        assert_eq!(look_up(service("up", UNSET), true), "up");
        let started = look_up(service("down", UNSET), false);
        assert!(started.starts_with("new:"), "{started}");
        assert_eq!(service("down", UNSET).shared().unwrap(), started);
    }
}
