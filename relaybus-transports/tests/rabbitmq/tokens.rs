//! OAuth 2 tokens that expire while their connections are open. The scenarios share a broker, because it starts slowly.

use std::future::{pending, ready};
use std::io::Write;
use std::panic::AssertUnwindSafe;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, UNIX_EPOCH};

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
        new_tokens_return_no_messages(&issuer, false).boxed_local(),
        new_tokens_return_no_messages(&issuer, true).boxed_local(),
        another_address_gets_a_new_connection(&issuer).boxed_local(),
        another_user_gets_a_new_connection(&issuer).boxed_local(),
        a_token_that_may_not_read_ends_the_subscription(&issuer).boxed_local(),
        a_message_without_spare_returns_is_held(&issuer, false).boxed_local(),
        a_message_without_spare_returns_is_held(&issuer, true).boxed_local(),
        an_expiry_does_not_admit_a_waiting_member(&issuer).boxed_local(),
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
    unbind(&rig).await;
    send_as_guest(&rig).await;
    heard.until(1).await;
    until("ready", async || transport.is_ready()).await;
}

/// The broker closes the connection when it refuses a token, which would count toward the message's delivery limit.
async fn a_held_message_is_not_requeued(issuer: &Issuer) {
    let (rig, heard) = issuer.rig();
    let rig = rig.ordered_batches();
    backlog(rig.options(), 3).await;
    heard.fail_always(true);
    let redeclaring =
        |options: RabbitMqOptions, _: &str| options.redeclare_interval(SOON * 4).batch_size(1);
    let invalid = |[_, new]: &[String; 2]| Some(Ok(new.replace("service:", "service:x")));
    let transport = issuer
        .expired_with(&rig, &heard, redeclaring, invalid)
        .await;
    until("the connection is refused repeatedly", async || {
        refusals(&rig).len() > 15
    })
    .await;
    let recovered = Instant::now();
    heard.fail_always(false);
    heard.until(1).await;
    until("not ready", async || !transport.is_ready()).await;
    // The next batch waits two seconds for the broker's answer. A busy machine can need longer.
    if recovered.elapsed() < Duration::from_secs(2) {
        assert_eq!(heard.ids(), ["e0"]);
    }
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

/// Members that get their tokens one after another must not use up the delivery limit. And a backlog must not delay the
/// restoring of a deleted binding, which would lose messages.
async fn new_tokens_return_no_messages(issuer: &Issuer, has_existing_exchange: bool) {
    let (rig, heard) = issuer.rig();
    drop(connected(rig.options_at(&rig.direct)).await);
    let (next, calls) = (Arc::new(Mutex::new(None)), Arc::new(AtomicUsize::new(0)));
    let (issued, counted) = (next.clone(), calls.clone());
    let renew = move |urls: &[String; 2]| {
        counted.fetch_add(1, SeqCst);
        let cached: Option<String> = issued.lock().unwrap().clone();
        cached.map(Ok).or_else(|| down(urls))
    };
    let adjust = |options: RabbitMqOptions, _: &str| {
        let options = options
            .redeclare_interval(SOON * 4)
            .store_attempts(u32::MAX);
        match has_existing_exchange {
            true => options.existing_exchange(&rig.exchange),
            false => options,
        }
    };
    let _transport = issuer.expired_with(&rig, &heard, adjust, renew).await;
    let connections = rig.proxy.accepted();
    let guest = connected(rig.options_at(&rig.direct)).await;
    let sent = events(8);
    for (start, lifetime) in [(0, 20), (4, NEVER.as_secs())] {
        let before = calls.load(SeqCst);
        until("the issuer is asked", async || calls.load(SeqCst) > before).await;
        heard.fail_always(true);
        deliver(&guest, &sent[start..start + 3]).await;
        unbind(&rig).await;
        *next.lock().unwrap() = Some(issuer.url(&rig, now() + lifetime));
        // This send is repeated until the queue is bound again.
        deliver(&guest, &sent[start + 3..start + 4]).await;
        assert_eq!(rig.proxy.accepted(), connections);
        heard.fail_always(false);
        heard.until(start + 4).await;
    }
}

async fn another_address_gets_a_new_connection(issuer: &Issuer) {
    let (rig, heard) = issuer.rig();
    let elsewhere = Rig::at(&rig.direct);
    let url = issuer.url(&elsewhere, now() + NEVER.as_secs());
    let redeclaring = |options: RabbitMqOptions, _: &str| options.redeclare_interval(SOON * 4);
    let renew = move |_: &[String; 2]| Some(Ok(url.clone()));
    let _transport = issuer.expired_with(&rig, &heard, redeclaring, renew).await;
    until("moved", async || elsewhere.proxy.open() == 1).await;
    send_as_guest(&rig).await;
    heard.until(1).await;
}

/// The broker does not let an open connection change its user.
async fn another_user_gets_a_new_connection(issuer: &Issuer) {
    let (rig, heard) = issuer.rig();
    let url = issuer.url_of(&rig, now() + NEVER.as_secs(), "successor", "*");
    let redeclaring = |options: RabbitMqOptions, _: &str| options.redeclare_interval(SOON * 4);
    let renew = move |_: &[String; 2]| Some(Ok(url.clone()));
    let _transport = issuer.expired_with(&rig, &heard, redeclaring, renew).await;
    unbind(&rig).await;
    send_as_guest(&rig).await;
    heard.until(1).await;
}

/// The broker does not check an existing subscription against a new token.
async fn a_token_that_may_not_read_ends_the_subscription(issuer: &Issuer) {
    let (rig, heard) = issuer.rig();
    backlog(rig.options(), 0).await;
    let url = issuer.url_of(&rig, now() + NEVER.as_secs(), "service", "*.dead");
    let adjust = |options: RabbitMqOptions, _: &str| {
        let options = options.redeclare_interval(SOON * 4);
        options.existing_queue(rig.queue(""))
    };
    let renew = move |_: &[String; 2]| Some(Ok(url.clone()));
    let transport = issuer.expired_with(&rig, &heard, adjust, renew).await;
    until("the subscription is refused", async || {
        transport
            .problem()
            .is_some_and(|why| why.contains("read access to queue"))
    })
    .await;
}

/// The message must not be returned, dead-lettered for its age, or retried ever more slowly.
async fn a_message_without_spare_returns_is_held(issuer: &Issuer, has_existing_queue: bool) {
    let (rig, heard) = issuer.rig();
    let other_member = rig.plain().await;
    if has_existing_queue {
        backlog(rig.options(), 1).await;
        let got = other_member.basic_get(rig.queue("").into(), BasicGetOptions::default());
        assert!(got.await.unwrap().is_some());
    }
    let rig = rig.ordered();
    let adjust = |options: RabbitMqOptions, _: &str| {
        let options = options.redeclare_interval(SOON * 4).store_attempts(1);
        let options = options
            .redelivery_backoff(SOON, NEVER)
            .redelivery_max_age(SOON);
        match has_existing_queue {
            true => options.existing_queue(rig.queue("")),
            false => options.delivery_limit(1),
        }
    };
    let is_asked = Arc::new(AtomicBool::new(false));
    let asked = is_asked.clone();
    let renew = move |urls: &[String; 2]| {
        asked.store(true, SeqCst);
        down(urls)
    };
    let _transport = issuer.expired_with(&rig, &heard, adjust, renew).await;
    is_asked.store(false, SeqCst);
    until("the issuer is asked", async || is_asked.load(SeqCst)).await;
    heard.fail_next(30);
    if has_existing_queue {
        other_member.close(200, "leaving".into()).await.unwrap();
    } else {
        send_as_guest(&rig).await;
    }
    heard.until(1).await;
}

/// A member may skip the count of subscribers if it lacks the permission, but not if its token has expired.
async fn an_expiry_does_not_admit_a_waiting_member(issuer: &Issuer) {
    let (rig, heard) = issuer.rig();
    let rig = rig.ordered();
    let (first, _) = listening(rig.options_at(&rig.direct).delivery_limit(1)).await;
    let adjust = |options: RabbitMqOptions, _: &str| options.delivery_limit(1);
    let transport = issuer.expired_with(&rig, &heard, adjust, down).await;
    first.close().await.unwrap();
    until("not ready", async || !transport.is_ready()).await;
    let uncounted = Logs.with(&["let this user declare and read the queue", &rig.exchange]);
    assert!(uncounted.is_empty(), "{uncounted:?}");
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
    until("the issuer is asked again", async || {
        calls.load(SeqCst) > 20
    })
    .await;
    // The broker logs each refusal, so the consumer does not redeclare meanwhile.
    let refused = refusals(&rig);
    assert!(refused.len() < 12, "{refused:?}");
    assert!(transport.is_ready());
    send_as_guest(&rig).await;
    heard.until(1).await;
    assert_eq!(rig.proxy.accepted(), connections);

    // One token is enough, even if the issuer then fails again.
    unbind(&rig).await;
    tokens.add_permits(1);
    deliver(&connected(rig.options_at(&rig.direct)).await, &events(2)).await;
    heard.until(2).await;
    assert_eq!(rig.proxy.accepted(), connections);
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
        let options = options.delivery_limit(6);
        options.redeclare_interval(SOON * 4).startup_timeout(NEVER)
    };
    let transport = issuer.expired_with(&rig, &heard, adjust, renew).await;
    until("the token is refused", async || !refusals(&rig).is_empty()).await;
    let healthy = rig.options_at(&rig.direct).delivery_limit(6);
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

    fn url(&self, rig: &Rig, expiry: u64) -> String {
        self.url_of(rig, expiry, "service", "*")
    }

    /// The URL with a token that lets `user` read the names that match `readable`, and send with keys that have a dot.
    fn url_of(&self, rig: &Rig, expiry: u64, user: &str, readable: &str) -> String {
        let scope = [
            "broker.configure:*/*",
            &format!("broker.read:*/{readable}/*"),
            "broker.write:*/*/*.*",
        ];
        let claims =
            serde_json::json!({ "sub": user, "aud": "broker", "exp": expiry, "scope": scope });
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

async fn unbind(rig: &Rig) {
    let (queue, exchange) = (rig.queue("").into(), rig.exchange.as_str().into());
    let operator = rig.plain().await;
    let unbound = operator.queue_unbind(queue, exchange, "orders.*".into(), table([]));
    unbound.await.unwrap();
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
