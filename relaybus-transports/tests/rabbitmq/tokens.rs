//! OAuth 2 tokens that expire while their connections are open. The scenarios share a broker, because it starts slowly.

use std::future::{pending, ready};
use std::io::Write;
use std::panic::AssertUnwindSafe;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::UNIX_EPOCH;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
use futures_util::FutureExt;
use lapin::BasicProperties;
use lapin::options::BasicGetOptions;
use relaybus::BoxError;
use relaybus::transport::Transport;
use relaybus_servers::Folder;
use relaybus_servers::rabbitmq::RabbitMq;
use relaybus_servers::wait::Wait;
use relaybus_testing::transport_suite::kit::{Listener, send, send_all};
use relaybus_transports::rabbitmq::{RabbitMqOptions, RabbitMqTransport};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::logs::Logs;
use crate::receiving::backlog;
use crate::rig::*;

/// A broker, and the key that signs its tokens.
struct Issuer {
    broker: RabbitMq,
    keys: Folder,
}

/// What the application's function returns while it has no new token.
#[derive(Clone, Copy)]
enum Outage {
    Error,
    /// The expired token, in a list of nodes that changes with each call. It later stays in the list, with a malformed URL.
    OldToken,
}

/// Which part of the topology the application has declared itself.
#[derive(Clone, Copy)]
enum Existing {
    Nothing,
    Exchange,
    Queue,
}

/// The application function's answer, or `None` if the function never returns.
type Answer = Option<Result<String, BoxError>>;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_transport_continues_with_a_new_token() {
    let issuer = Issuer::start();
    let scenarios = [
        sends(&issuer).boxed_local(),
        dead_letters_keep_their_reason(&issuer).boxed_local(),
        messages_reach_their_retry_queue(&issuer).boxed_local(),
        bindings_are_restored(&issuer, false).boxed_local(),
        bindings_are_restored(&issuer, true).boxed_local(),
        a_held_message_is_not_requeued(&issuer).boxed_local(),
        a_held_message_does_not_wait_for_the_issuer(&issuer).boxed_local(),
        prefetched_messages_are_returned_once(&issuer, Existing::Nothing, false).boxed_local(),
        prefetched_messages_are_returned_once(&issuer, Existing::Nothing, true).boxed_local(),
        prefetched_messages_are_returned_once(&issuer, Existing::Exchange, false).boxed_local(),
        prefetched_messages_are_returned_once(&issuer, Existing::Exchange, true).boxed_local(),
        prefetched_messages_are_returned_once(&issuer, Existing::Queue, true).boxed_local(),
        a_forbidden_key_keeps_the_connection(&issuer).boxed_local(),
        an_irreplaceable_connection_is_kept(&issuer, false).boxed_local(),
        an_irreplaceable_connection_is_kept(&issuer, true).boxed_local(),
        a_consumer_waits_for_a_new_token(&issuer, Outage::Error).boxed_local(),
        a_consumer_waits_for_a_new_token(&issuer, Outage::OldToken).boxed_local(),
        a_consumer_without_a_token_does_not_block_its_group(&issuer, true, down).boxed_local(),
        a_consumer_without_a_token_does_not_block_its_group(&issuer, false, down).boxed_local(),
        a_consumer_without_a_token_does_not_block_its_group(&issuer, false, |_| None).boxed_local(),
    ];
    let scenarios = scenarios.map(|scenario| AssertUnwindSafe(scenario).catch_unwind());
    let results = futures_util::future::join_all(scenarios).await;
    assert!(results.iter().all(Result::is_ok), "{results:?}");
}

async fn sends(issuer: &Issuer) {
    let (mut rig, heard) = issuer.rig();
    // This name makes the broker truncate its error before the word "expired".
    rig.exchange += &"x".repeat(90);
    let transport = issuer.expired(&rig, &heard, |options, _| options).await;
    deliver(&transport, &events(3)).await;
    heard.until(3).await;
}

async fn dead_letters_keep_their_reason(issuer: &Issuer) {
    let (rig, heard) = issuer.rig();
    let _transport = issuer.expired(&rig, &heard, |options, _| options).await;
    rig.put_plain(THERE, b"malformed", Default::default()).await;
    let dead = rig.take(&rig.queue(".dead"), 1).await;
    assert!(header(&dead[0], "x-relaybus-dead-letter-reason").is_some());
}

async fn messages_reach_their_retry_queue(issuer: &Issuer) {
    let (rig, heard) = issuer.rig();
    rig.proxy.record();
    let _transport = issuer.expired(&rig, &heard, |options, _| options).await;
    heard.fail_always(true);
    send_as_guest(&rig).await;
    until("a new connection copies the message", async || {
        !rig.frames_with(b"x-relaybus-routing-key").is_empty()
    })
    .await;
    heard.fail_always(false);
    heard.until(1).await;
}

async fn bindings_are_restored(issuer: &Issuer, is_existing: bool) {
    let (rig, heard) = issuer.rig();
    drop(connected(rig.options()).await);
    let transport = issuer.expired(&rig, &heard, |options, _| {
        let options = options.redeclare_interval(SOON * 4);
        if is_existing {
            options.existing_exchange(&rig.exchange)
        } else {
            options.ordered_batches(true)
        }
    });
    let transport = transport.await;
    until("the token is refused", async || !refusals(&rig).is_empty()).await;
    let (queue, exchange) = (rig.queue("").into(), rig.exchange.as_str().into());
    let operator = rig.plain().await;
    let unbound = operator.queue_unbind(queue, exchange, "orders.*".into(), table([]));
    unbound.await.unwrap();
    send_as_guest(&rig).await;
    heard.until(1).await;
    until("ready", async || transport.is_ready()).await;
}

/// Otherwise each expiry during a database outage would count toward the message's delivery limit.
async fn a_held_message_is_not_requeued(issuer: &Issuer) {
    let (rig, heard) = issuer.rig();
    let rig = rig.ordered();
    backlog(rig.options(), 1).await;
    heard.fail_always(true);
    let redeclaring = |options: RabbitMqOptions, _: &str| options.redeclare_interval(SOON * 4);
    let _transport = issuer.expired(&rig, &heard, redeclaring).await;
    until("the connection is refused repeatedly", async || {
        refusals(&rig).len() > 15
    })
    .await;
    let connections = rig.proxy.accepted();
    heard.fail_always(false);
    heard.until(1).await;
    until("replaced", async || rig.proxy.accepted() > connections).await;
}

/// A consumer that left would requeue the message, and could not store it until the issuer answers.
async fn a_held_message_does_not_wait_for_the_issuer(issuer: &Issuer) {
    let (rig, heard) = issuer.rig();
    let rig = rig.ordered();
    backlog(rig.options(), 1).await;
    heard.fail_always(true);
    let redeclaring = |options: RabbitMqOptions, _: &str| options.redeclare_interval(SOON * 4);
    let hangs = |_: &[String; 2]| None;
    let _transport = issuer.expired_with(&rig, &heard, redeclaring, hangs).await;
    until("the connection is refused repeatedly", async || {
        refusals(&rig).len() > 30
    })
    .await;
    heard.fail_always(false);
    heard.until(1).await;
}

/// Members that get their tokens one after another must not use up the delivery limit. But settling a whole backlog
/// first would lose messages, because the old connection cannot restore a deleted binding.
async fn prefetched_messages_are_returned_once(
    issuer: &Issuer,
    existing: Existing,
    were_returned: bool,
) {
    let (rig, heard) = issuer.rig();
    backlog(
        rig.options().delivery_limit(2),
        if were_returned { 3 } else { 0 },
    )
    .await;
    let other_member = rig.plain().await;
    let get = || other_member.basic_get(rig.queue("").into(), BasicGetOptions::default());
    while get().await.unwrap().is_some() {}
    let is_issuer_up = Arc::new(AtomicBool::new(false));
    let is_up = is_issuer_up.clone();
    // The broker refuses the new token, so a consumer that has left never returns.
    let renew = move |urls @ [_, new]: &[String; 2]| match is_up.load(SeqCst) {
        true => Some(Ok(new.replace("service:", "service:x"))),
        false => down(urls),
    };
    let adjust = |options: RabbitMqOptions, _: &str| {
        let options = options.redeclare_interval(SOON * 4).batch_size(1);
        match existing {
            Existing::Nothing => options.delivery_limit(2),
            Existing::Exchange => options.delivery_limit(2).existing_exchange(&rig.exchange),
            Existing::Queue => options.existing_queue(rig.queue("")),
        }
    };
    let _transport = issuer.expired_with(&rig, &heard, adjust, renew).await;
    until("the token is refused", async || refusals(&rig).len() > 1).await;
    heard.fail_always(true);
    if were_returned {
        other_member.close(200, "leaving".into()).await.unwrap();
    } else {
        deliver(&connected(rig.options_at(&rig.direct)).await, &events(3)).await;
    }
    heard.until_failed().await;
    for is_up in [false, true] {
        is_issuer_up.store(is_up, SeqCst);
        let before = refusals(&rig).len();
        until("the consumer is still connected", async || {
            refusals(&rig).len() > before + 15
        })
        .await;
    }
    heard.fail_always(false);
    if were_returned {
        heard.until(3).await;
    } else {
        rig.take(&rig.queue(""), 2).await;
        assert_eq!(heard.stored().len(), 1);
    }
}

async fn a_forbidden_key_keeps_the_connection(issuer: &Issuer) {
    let (rig, _) = issuer.rig();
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

/// The broker keeps delivering to a consumer whose token has expired.
async fn an_irreplaceable_connection_is_kept(issuer: &Issuer, has_fixed_url: bool) {
    let (rig, heard) = issuer.rig();
    let transport = issuer.expired(&rig, &heard, |options, url| {
        let options = if has_fixed_url {
            rig.options_at(url)
        } else {
            options.reconnect(false)
        };
        options.redeclare_interval(SOON * 4)
    });
    let _transport = transport.await;
    // An error of the broker's authorization backend does not prove that the user may never declare the queue.
    let declaration = format!("configure access to queue '{}'", rig.queue(""));
    until("the declaration is repeated", async || {
        refusals(&rig)
            .iter()
            .filter(|line| line.contains(&declaration))
            .count()
            > 3
    })
    .await;
    send_as_guest(&rig).await;
    heard.until(1).await;
}

async fn a_consumer_waits_for_a_new_token(issuer: &Issuer, outage: Outage) {
    let (rig, heard) = issuer.rig();
    let (calls, tokens) = (Arc::new(AtomicUsize::new(0)), Arc::new(Semaphore::new(0)));
    let (counted, issued) = (calls.clone(), tokens.clone());
    let renew = move |urls @ [old, new]: &[String; 2]| {
        let call = counted.fetch_add(1, SeqCst);
        match (issued.try_acquire().map(SemaphorePermit::forget), outage) {
            (Ok(()), Outage::Error) => Some(Ok(new.clone())),
            (Ok(()), Outage::OldToken) => Some(Ok(format!("{old},{new},amqp://host:port"))),
            (_, Outage::Error) => down(urls),
            (_, Outage::OldToken) => Some(Ok(vec![old.as_str(); call + 2].join(","))),
        }
    };
    let redeclaring = |options: RabbitMqOptions, _: &str| options.redeclare_interval(SOON * 4);
    let transport = issuer.expired_with(&rig, &heard, redeclaring, renew).await;
    let connections = rig.proxy.accepted();
    until("the issuer is asked again", async || calls.load(SeqCst) > 3).await;
    assert!(transport.is_ready());
    send_as_guest(&rig).await;
    heard.until(1).await;
    assert_eq!(rig.proxy.accepted(), connections);

    // One token is enough, even if the issuer then fails again.
    tokens.add_permits(1);
    until("replaced", async || {
        rig.proxy.accepted() > connections && transport.is_ready()
    })
    .await;
    deliver(&connected(rig.options_at(&rig.direct)).await, &events(2)).await;
    heard.until(2).await;
}

/// The consumer can copy a message neither to the dead-letter queue nor to a retry queue.
async fn a_consumer_without_a_token_does_not_block_its_group(
    issuer: &Issuer,
    is_malformed: bool,
    renew: fn(&[String; 2]) -> Answer,
) {
    let (rig, heard) = issuer.rig();
    let rig = rig.ordered();
    let adjust = |options: RabbitMqOptions, _: &str| {
        let options = options.delivery_limit(5);
        options.redeclare_interval(SOON * 4).startup_timeout(NEVER)
    };
    let transport = issuer.expired_with(&rig, &heard, adjust, renew).await;
    until("the token is refused", async || !refusals(&rig).is_empty()).await;
    let healthy = rig.options_at(&rig.direct).delivery_limit(5);
    let healthy = healthy.build().unwrap();
    let heard_by_healthy = Listener::new(PATIENCE);
    subscribe(&healthy, heard_by_healthy.clone()).await.unwrap();
    if is_malformed {
        // The broker passes this header on, as if two other members had returned the message.
        let returned = table([("x-delivery-count", 2_i64.into())]);
        let properties = BasicProperties::default().with_headers(returned);
        rig.put_plain(THERE, b"malformed", properties).await;
    } else {
        heard.fail_always(true);
    }
    deliver(&healthy, &events(3)).await;
    heard_by_healthy.until(3).await;
    until("not ready", async || !transport.is_ready()).await;
}

impl Issuer {
    fn start() -> Self {
        Logs::capture();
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

    fn rig(&self) -> (Rig, Listener) {
        (Rig::at(&self.broker.url()), Listener::new(PATIENCE))
    }

    /// Returns a subscribed transport whose first token has expired. `adjust` also gets the URL with that token.
    async fn expired(
        &self,
        rig: &Rig,
        heard: &Listener,
        adjust: impl Fn(RabbitMqOptions, &str) -> RabbitMqOptions,
    ) -> RabbitMqTransport {
        let renew = |[_, new]: &[String; 2]| Some(Ok(new.clone()));
        self.expired_with(rig, heard, adjust, renew).await
    }

    /// After the expiry, the transport gets its URL from `renew`, whose arguments have the old token and a new one.
    async fn expired_with(
        &self,
        rig: &Rig,
        heard: &Listener,
        adjust: impl Fn(RabbitMqOptions, &str) -> RabbitMqOptions,
        renew: impl Fn(&[String; 2]) -> Answer + Clone + Send + Sync + 'static,
    ) -> RabbitMqTransport {
        let mut lifetime = 8;
        loop {
            let expiry = now() + lifetime;
            let urls = [expiry, expiry + NEVER.as_secs()].map(|expiry| self.url(rig, expiry));
            let (first, renew) = (urls[0].clone(), renew.clone());
            let url = move || {
                let answer: Answer = match now() < expiry {
                    true => Some(Ok(urls[0].clone())),
                    false => renew(&urls),
                };
                answer.map_or_else(|| pending().boxed(), |answer| ready(answer).boxed())
            };
            let options = rig.configure(RabbitMqTransport::builder_with(url));
            let transport = adjust(options.redeclare_interval(NEVER), &first)
                .build()
                .unwrap();
            let subscribed = subscribe(&transport, heard.clone()).await;
            if now() < expiry - lifetime / 2 {
                subscribed.unwrap();
                Wait::at_most(NEVER)
                    .until("the token has expired", async || now() >= expiry)
                    .await;
                return transport;
            }
            // The machine is too busy for so short a token.
            lifetime *= 2;
        }
    }

    /// The URL with a token that allows everything except routing keys that lack a dot.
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

fn down(_urls: &[String; 2]) -> Answer {
    Some(Err("the issuer is down".into()))
}

async fn send_as_guest(rig: &Rig) {
    deliver(&connected(rig.options_at(&rig.direct)).await, &events(1)).await;
}

fn refusals(rig: &Rig) -> Vec<String> {
    Logs.with(&["Channel closed", &rig.exchange, "token has expired"])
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
