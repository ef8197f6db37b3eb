//! OAuth 2 tokens that expire while their connections are open. The scenarios share a broker, because it starts slowly.
//!
//! From 4.2.6 on, RabbitMQ closes a connection when its token expires. The scenarios do that through the proxy, because
//! the installed version may be older.

use std::io::Write;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::UNIX_EPOCH;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
use relaybus::transport::Transport;
use relaybus_servers::Folder;
use relaybus_servers::rabbitmq::RabbitMq;
use relaybus_testing::transport_suite::kit::{Listener, send, send_all};
use relaybus_transports::rabbitmq::RabbitMqTransport;

use crate::rig::*;

/// A broker, and the key that signs its tokens.
struct Issuer {
    broker: RabbitMq,
    keys: Folder,
}

/// A subscribed transport with a short-lived token.
struct Service {
    rig: Rig,
    transport: RabbitMqTransport,
    heard: Listener,
    expiry: u64,
    /// What the application's function returns. `None` makes it fail.
    url: Arc<Mutex<Option<String>>>,
    calls: Arc<AtomicUsize>,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_transport_continues_with_a_new_token() {
    let issuer = Issuer::start();
    tokio::join!(
        tokens_are_renewed_before_they_expire(&issuer),
        a_cached_token_and_an_outage_are_retried(&issuer),
        a_closed_connection_is_replaced_when_the_issuer_returns(&issuer),
        a_rejected_token_gets_a_new_connection(&issuer),
        another_address_gets_a_new_connection(&issuer),
        a_forbidden_key_keeps_the_connection(&issuer),
    );
}

/// Two tokens expire while the consumer holds a batch. A busy machine gets further attempts with longer lifetimes.
async fn tokens_are_renewed_before_they_expire(issuer: &Issuer) {
    for lifetime in [8, 24, 48] {
        let service = issuer.service(lifetime).await;
        service.heard.fail_always(true);
        deliver(&service.transport, &events(3)).await;
        let mut expiry: u64 = service.expiry;
        for next in [expiry + lifetime, expiry + NEVER.as_secs()] {
            let url: String = issuer.url(&service.rig, next);
            service.provide(Some(&url));
            until("the token expires", async || now() >= expiry).await;
            if service.connections_with(&url) < 2 {
                service.rig.proxy.cut();
            }
            expiry = next;
        }
        service.heard.fail_always(false);
        service.assert_works().await;
        if service.rig.proxy.accepted() == 2 {
            return;
        }
        assert!(
            lifetime < 48,
            "the connections did not outlive their tokens"
        );
    }
}

async fn a_cached_token_and_an_outage_are_retried(issuer: &Issuer) {
    let service = issuer.service(8).await;
    service.until_asked(6).await;
    service.provide(None);
    service.until_asked(6).await;
    let url: String = issuer.url(&service.rig, now() + NEVER.as_secs());
    service.provide(Some(&url));
    until("both connections have it", async || {
        service.connections_with(&url) >= 2
    })
    .await;
    service.assert_works().await;
}

async fn a_closed_connection_is_replaced_when_the_issuer_returns(issuer: &Issuer) {
    let service = issuer.service(8).await;
    service.provide(None);
    until("the token expires", async || now() >= service.expiry).await;
    service.rig.proxy.cut();
    until("not ready", async || !service.transport.is_ready()).await;
    service.provide(Some(&issuer.url(&service.rig, now() + NEVER.as_secs())));
    service.assert_works().await;
}

async fn a_rejected_token_gets_a_new_connection(issuer: &Issuer) {
    let service = issuer.service(8).await;
    let url: String = issuer.url(&service.rig, now() + NEVER.as_secs());
    service.provide(Some(&url.replace("service:", "service:x")));
    until("it reconnects", async || service.rig.proxy.accepted() > 3).await;
    service.provide(Some(&url));
    service.assert_works().await;
}

async fn another_address_gets_a_new_connection(issuer: &Issuer) {
    let service = issuer.service(8).await;
    let elsewhere = Rig::at(&service.rig.direct);
    let url: String = issuer.url(&elsewhere, now() + NEVER.as_secs());
    service.provide(Some(&url));
    until("moved", async || elsewhere.proxy.open() == 2).await;
    service.assert_works().await;
    assert_eq!(service.connections_with(&url), 0);
}

async fn a_forbidden_key_keeps_the_connection(issuer: &Issuer) {
    let rig = Rig::at(&issuer.broker.url());
    let url = issuer.url(&rig, now() + NEVER.as_secs());
    let options = RabbitMqTransport::builder_with(move || std::future::ready(Ok(url.clone())));
    let options = rig.configure(options).startup_timeout(NEVER);
    let transport = connected(options.allow_unroutable(true)).await;
    for event in events(3) {
        let error = send(&transport, "forbidden", &[&event])
            .await
            .1
            .unwrap_err();
        assert!(error.to_string().contains("ACCESS_REFUSED"), "{error}");
        send_all(&transport, THERE, &[event]).await;
    }
    assert_eq!(rig.proxy.accepted(), 1);
}

impl Service {
    fn provide(&self, url: Option<&str>) {
        *self.url.lock().unwrap() = url.map(str::to_owned);
    }

    async fn until_asked(&self, times: usize) {
        let enough: usize = self.calls.load(SeqCst) + times;
        until("the issuer is asked", async || {
            self.calls.load(SeqCst) >= enough
        })
        .await;
    }

    /// How many connections have sent the token of `url`.
    fn connections_with(&self, url: &str) -> usize {
        let (_, token) = url.split_once('@').unwrap().0.rsplit_once(':').unwrap();
        let has_token = |sent: &&Vec<u8>| String::from_utf8_lossy(sent).contains(token);
        self.rig.proxy.recorded().iter().filter(has_token).count()
    }

    async fn assert_works(&self) {
        deliver(&self.transport, &events(5)).await;
        self.heard.until(5).await;
        assert_eq!(self.heard.ids(), ids(5));
    }
}

impl Issuer {
    fn start() -> Self {
        let keys = Folder::new("tokens").unwrap();
        openssl(&keys, "genrsa -out private.pem 2048", "");
        openssl(&keys, "rsa -in private.pem -pubout -out public.pem", "");
        let settings = format!(
            "auth_backends.1 = internal\nauth_backends.2 = rabbit_auth_backend_oauth2\n\
             auth_oauth2.resource_server_id = broker\nauth_oauth2.signing_keys.key = {}",
            keys.path().join("public.pem").display()
        );
        let broker = RabbitMq::start(&settings).unwrap();
        // A channel caches its permissions until its next tick.
        let ticks = "application:set_env(rabbit, channel_tick_interval, 50).";
        broker.control(&["eval", ticks]).unwrap();
        Self { broker, keys }
    }

    /// The first token is valid for at least `lifetime` seconds.
    async fn service(&self, mut lifetime: u64) -> Service {
        loop {
            let (rig, heard) = (Rig::at(&self.broker.url()), Listener::new(WAIT_TIMEOUT));
            rig.proxy.record();
            let expiry: u64 = now() + lifetime;
            let url = Arc::new(Mutex::new(Some(self.url(&rig, expiry))));
            let calls = Arc::new(AtomicUsize::new(0));
            let (provided, counted) = (url.clone(), calls.clone());
            let options = RabbitMqTransport::builder_with(move || {
                counted.fetch_add(1, SeqCst);
                let url: Option<String> = provided.lock().unwrap().clone();
                std::future::ready(url.ok_or_else(|| "the issuer is down".into()))
            });
            let transport = rig.configure(options).build().unwrap();
            let subscribed = subscribe(&transport, heard.clone()).await;
            if now() < expiry {
                subscribed.unwrap();
                return Service {
                    rig,
                    transport,
                    heard,
                    expiry,
                    url,
                    calls,
                };
            }
            // The machine is too busy for so short a token.
            lifetime *= 2;
        }
    }

    /// The URL with a token that may send only with keys that have a dot.
    fn url(&self, rig: &Rig, expiry: u64) -> String {
        let scope = [
            "broker.configure:*/*",
            "broker.read:*/*/*",
            "broker.write:*/*/*.*",
        ];
        let claims =
            serde_json::json!({ "sub": "service", "aud": "broker", "exp": expiry, "scope": scope });
        let header = BASE64.encode(r#"{"alg":"RS256","kid":"key"}"#);
        let content = format!("{header}.{}", BASE64.encode(claims.to_string()));
        let signature = BASE64.encode(openssl(
            &self.keys,
            "dgst -sha256 -sign private.pem",
            &content,
        ));
        rig.url
            .replace("guest:guest", &format!("service:{content}.{signature}"))
    }
}

fn openssl(folder: &Folder, arguments: &str, input: &str) -> Vec<u8> {
    let mut command = Command::new("openssl");
    command
        .args(arguments.split(' '))
        .current_dir(folder.path());
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    child
        .stdin
        .take()
        .unwrap()
        .write_all(input.as_bytes())
        .unwrap();
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success(), "{output:?}");
    output.stdout
}

fn now() -> u64 {
    UNIX_EPOCH.elapsed().unwrap().as_secs()
}
