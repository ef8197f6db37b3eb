//! NATS JetStream for the exchange test. The test blocks publishers by limiting the streams to their current size.

use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use relaybus::transport::Transport;
use relaybus_servers::nats::{Nats, Version, request};
use relaybus_servers::{Process, Proxy};
use relaybus_transports::nats::NatsTransport;
use serde_json::{Value, json};

use super::broker::{Broker, Result};
use super::plan::{LEDGER, PAYMENTS, SIZE_LIMIT};

const UNLIMITED: i64 = -1;

/// One NATS server, with a stream for each service and one for its dead letters.
#[derive(Debug)]
pub struct OnNats {
    nats: Nats,
    proxy: Proxy,
}

impl OnNats {
    fn call(&self, operation: &str, body: &str) -> Result<Value> {
        Ok(serde_json::from_str(&self.nats.call(operation, body)?)?)
    }

    fn messages(&self, stream: &str) -> Result<i64> {
        let info = self.call(&format!("STREAM.INFO.{stream}"), "")?;
        Ok(info["state"]["messages"]
            .as_i64()
            .ok_or("a stream has no size")?)
    }
}

fn limits(messages: i64) -> String {
    format!(r#""discard":"new","max_msgs":{messages},"max_msg_size":{SIZE_LIMIT}"#)
}

fn permissions(denied: &[&str]) -> String {
    let user = json!({ "user": "all", "password": "all", "permissions": { "publish": { "deny": denied } } });
    format!("no_auth_user: all\nauthorization {{ timeout: 60, users: [{user}] }}")
}

impl Broker for OnNats {
    const NAME: &'static str = "nats";

    async fn start() -> Result<Self> {
        let nats = Nats::start(Version::Current, 1, &permissions(&["unused"]))?;
        for service in [LEDGER, PAYMENTS] {
            nats.add_stream(service, service, &limits(UNLIMITED))?;
            nats.add_stream(
                &format!("{service}-dead"),
                &format!("relaybus.dead.{service}"),
                "",
            )?;
        }
        let proxy = Proxy::start(&nats.address(0))?;
        Ok(Self { nats, proxy })
    }

    fn transport(address: &str, service: &str) -> Result<Arc<dyn Transport>> {
        Ok(Arc::new(
            NatsTransport::builder(address).group(service).build()?,
        ))
    }

    fn address(&self) -> String {
        format!("nats://127.0.0.1:{}", self.proxy.port())
    }

    fn proxy(&self) -> &Proxy {
        &self.proxy
    }

    fn process(&mut self) -> &mut Process {
        self.nats.process(0)
    }

    fn restart(&mut self) -> Result {
        Ok(self.nats.restart(0)?)
    }

    fn raise_alarm(&self) -> Result {
        [LEDGER, PAYMENTS].into_iter().try_for_each(|service| {
            let full = limits(self.messages(service)?);
            Ok(self.nats.update_stream(service, service, &full)?)
        })
    }

    fn clear_alarm(&self) -> Result {
        let clear = |service| {
            self.nats
                .update_stream(service, service, &limits(UNLIMITED))
        };
        Ok([LEDGER, PAYMENTS].into_iter().try_for_each(clear)?)
    }

    fn forbid(&self) -> Result {
        Ok(self.nats.reload(&permissions(&[LEDGER, PAYMENTS]))?)
    }

    fn allow(&self) -> Result {
        Ok(self.nats.reload(&permissions(&["unused"]))?)
    }

    async fn delete(&self, service: &str) -> Result {
        self.call(&format!("STREAM.DELETE.{service}"), "").map(drop)
    }

    async fn recreate(&self, service: &str) -> Result {
        Ok(self.nats.add_stream(service, service, &limits(UNLIMITED))?)
    }

    async fn put_junk(&self, service: &str, body: &str) -> Result {
        let response = request(&self.nats.address(0), service, b"", body.as_bytes())?;
        Ok((!response.contains("error"))
            .then_some(())
            .ok_or(response)?)
    }

    async fn dead_letters(&self, service: &str) -> Result<Vec<String>> {
        let stream = format!("{service}-dead");
        let body = |sequence: i64| {
            let request = json!({ "seq": sequence }).to_string();
            let found = self.call(&format!("STREAM.MSG.GET.{stream}"), &request)?;
            let data = found["message"]["data"].as_str().unwrap_or_default();
            Ok(String::from_utf8(BASE64_STANDARD.decode(data)?)?)
        };
        (1..=self.messages(&stream)?).map(body).collect()
    }
}
