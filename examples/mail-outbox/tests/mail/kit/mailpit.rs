//! Mailpit, a real SMTP server that keeps every message, including duplicates.

use std::process::Command;

use relaybus_servers::{Folder, Process, free_port, listens, tools};
use reqwest::{Client, Response};
use serde_json::{Value, json};

pub(crate) struct Mailpit {
    pub(crate) port: u16,
    api: String,
    client: Client,
    _process: Process,
    _folder: Folder,
}

impl Mailpit {
    pub(crate) fn start() -> Self {
        Self::start_with(&[])
    }

    pub(crate) fn start_with(arguments: &[&str]) -> Self {
        let folder: Folder = Folder::new("mailpit").unwrap();
        let (port, http): (u16, u16) = (free_port().unwrap(), free_port().unwrap());
        let mut command = Command::new(
            tools::conda("mailpit", "1.30.1")
                .unwrap()
                .join("bin/mailpit"),
        );
        command
            .args([
                "--disable-version-check",
                "--smtp-disable-rdns",
                "--enable-chaos",
            ])
            .args(["--database", "mailpit.db"])
            .args(["--smtp", &format!("127.0.0.1:{port}")])
            .args(["--listen", &format!("127.0.0.1:{http}")])
            .args(arguments);
        let mut process: Process = Process::start(command, folder.path()).unwrap();
        process
            .wait_until(|| listens(http) && listens(port))
            .unwrap();
        Self {
            port,
            api: format!("http://127.0.0.1:{http}/api/v1"),
            client: Client::builder().no_proxy().build().unwrap(),
            _process: process,
            _folder: folder,
        }
    }

    pub(crate) fn url(&self) -> String {
        format!("smtp://127.0.0.1:{}", self.port)
    }

    /// Returns the part before the `@` of each message's recipient, oldest message first.
    pub(crate) async fn recipients(&self) -> Vec<String> {
        let list: Value = self.get("messages?limit=500").await;
        let name = |message: &Value| {
            let address: &str = message["To"][0]["Address"].as_str().unwrap();
            address.split('@').next().unwrap().to_owned()
        };
        list["messages"]
            .as_array()
            .unwrap()
            .iter()
            .rev()
            .map(name)
            .collect()
    }

    /// Returns the newest message and its headers.
    pub(crate) async fn latest(&self) -> (Value, Value) {
        (
            self.get("message/latest").await,
            self.get("message/latest/headers").await,
        )
    }

    /// Makes the server reject every recipient with this reply code. `None` makes it accept them again.
    pub(crate) async fn reject_with(&self, code: Option<u16>) {
        let probability: u8 = if code.is_some() { 100 } else { 0 };
        let chaos: Value = json!({ "Recipient": { "ErrorCode": code.unwrap_or(451), "Probability": probability } });
        let request = self.client.put(format!("{}/chaos", self.api)).json(&chaos);
        request.send().await.unwrap().error_for_status().unwrap();
    }

    async fn get(&self, path: &str) -> Value {
        let response: Response = self
            .client
            .get(format!("{}/{path}", self.api))
            .send()
            .await
            .unwrap();
        response.error_for_status().unwrap().json().await.unwrap()
    }
}
