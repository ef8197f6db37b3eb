//! Credentials and TLS. No error or debug output may reveal a credential.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use nkeys::KeyPair;
use relaybus::transport::Transport;
use relaybus_servers::Certificates;
use relaybus_servers::nats::{Nats, Version};
use relaybus_transports::nats::{NatsOptions, NatsTransport};
use serde_json::{Value, json};

use crate::kit::{assert_error, until};

fn server(settings: &str) -> Nats {
    Nats::start(Version::Current, 1, settings).unwrap()
}

async fn connect(options: NatsOptions) -> relaybus::Result<NatsTransport> {
    let transport = options.build()?;
    transport.connect().await?;
    assert!(transport.is_ready());
    Ok(transport)
}

async fn is_rejected(options: NatsOptions, secret: &str, advice: &str) {
    let shown = format!("{options:?}");
    let error = connect(options).await.unwrap_err();
    assert_error(&error, "CONFIGURATION", advice);
    assert!(
        !format!("{shown} {error} {error:?}").contains(secret),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_url_can_have_a_password_or_a_token() {
    for (settings, right, wrong) in [
        (
            r#"user: me, password: "s3cret/,@""#,
            "me:s3cret%2F%2C%40",
            "me:s3cret",
        ),
        (r#"token: "s3cret""#, "s3cret", "s3cret2"),
    ] {
        let nats = server(&format!("authorization {{ {settings}, timeout: 60 }}"));
        let options = |login| NatsTransport::builder(format!("nats://{login}@{}", nats.address(0)));
        let transport = connect(options(right)).await.unwrap();
        assert!(!format!("{transport:?}").contains("s3cret"));
        is_rejected(options(wrong), "s3cret", "check the credentials").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_nkey_authenticates() {
    let (user, other) = (KeyPair::new_user(), KeyPair::new_user().seed().unwrap());
    let nats = server(&format!(
        "authorization {{ users: [{{ nkey: {} }}], timeout: 60 }}",
        user.public_key()
    ));
    let options = |seed: &str| NatsTransport::builder(nats.urls()).nkey(seed);
    connect(options(&user.seed().unwrap())).await.unwrap();
    is_rejected(options(&other), &other, "check the credentials").await;
    is_rejected(options("SUs3cret"), "s3cret", "not a user's seed").await;
    is_rejected(options(&other).credentials_file("a"), &other, "only one").await;
}

/// A token without limits for `subject`.
fn jwt(kind: &str, subject: &KeyPair, issuer: &KeyPair) -> String {
    let encoded = |value: Value| BASE64_URL_SAFE_NO_PAD.encode(value.to_string());
    let limits = json!({ "subs": -1, "conn": -1, "data": -1, "payload": -1 });
    let nats = json!({ "type": kind, "version": 2, "limits": limits, "subs": -1, "data": -1, "payload": -1 });
    let claims =
        json!({ "iat": 1, "iss": issuer.public_key(), "sub": subject.public_key(), "nats": nats });
    let text = format!(
        "{}.{}",
        encoded(json!({ "typ": "JWT", "alg": "ed25519-nkey" })),
        encoded(claims)
    );
    let signature = BASE64_URL_SAFE_NO_PAD.encode(issuer.sign(text.as_bytes()).unwrap());
    format!("{text}.{signature}")
}

fn credentials(account: &KeyPair) -> String {
    let user = KeyPair::new_user();
    format!(
        "-----BEGIN NATS USER JWT-----\n{}\n------END NATS USER JWT------\n\n*** IMPORTANT ***\n\n\
         -----BEGIN USER NKEY SEED-----\n{}\n------END USER NKEY SEED------\n",
        jwt("user", &user, account),
        user.seed().unwrap()
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn a_credentials_file_is_read_for_each_connection() {
    let (operator, account, system) = (
        KeyPair::new_operator(),
        KeyPair::new_account(),
        KeyPair::new_account(),
    );
    let preload = |key: &KeyPair| {
        format!(
            "{}: \"{}\"",
            key.public_key(),
            jwt("account", key, &operator)
        )
    };
    let mut nats = server(&format!(
        "operator: \"{}\"\nsystem_account: {}\nresolver: MEMORY\nresolver_preload {{ {}, {} }}\nauthorization {{ timeout: 60 }}",
        jwt("operator", &operator, &operator),
        system.public_key(),
        preload(&account),
        preload(&system)
    ));
    let file = tempfile::NamedTempFile::new().unwrap();
    let write = |text: &str| std::fs::write(&file, text).unwrap();
    let options = NatsTransport::builder(nats.urls()).credentials_file(&file);
    write("s3cret");
    is_rejected(options.clone(), "s3cret", "lacks a user's JWT or seed").await;
    is_rejected(
        options.clone().credentials_file("s3cret"),
        "s3cret",
        "cannot read",
    )
    .await;
    write(&credentials(&account));
    let transport = connect(options).await.unwrap();
    write(&credentials(&KeyPair::new_account()));
    nats.restart(0).unwrap();
    let is_denied = || {
        transport
            .problem()
            .is_some_and(|problem| problem.contains("authorization violation"))
    };
    until("the server rejects the new file", is_denied).await;
    write(&credentials(&account));
    until("the transport reconnects", || transport.is_ready()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tls_verifies_the_server_and_presents_a_client_certificate() {
    let files = Certificates::new().unwrap();
    let (ca, certificate, key) = (
        files.certificate("ca"),
        files.certificate("client"),
        files.key("client"),
    );
    let nats = server(&format!(
        "tls {{ cert_file: {:?}, key_file: {:?}, ca_file: {ca:?}, verify: true, timeout: 60 }}",
        files.certificate("server"),
        files.key("server")
    ));
    let options = NatsTransport::builder(format!("tls://{}", nats.address(0)));
    let identified = options.clone().tls_identity(&certificate, &key);
    connect(identified.clone().tls_ca_file(&ca)).await.unwrap();
    is_rejected(identified, "PRIVATE", "`tls_ca_file`").await;
    is_rejected(
        options.clone().tls_identity(&certificate, "s3cret"),
        "s3cret",
        "cannot read the key",
    )
    .await;
    assert!(connect(options.tls_ca_file(&ca)).await.is_err());
    let plain = server("");
    let downgraded = NatsTransport::builder(plain.urls()).tls_ca_file(&ca);
    assert!(connect(downgraded).await.is_err());
}
