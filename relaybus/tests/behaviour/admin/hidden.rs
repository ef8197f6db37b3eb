//! Access levels, and the redaction of fields in every admin response.

use relaybus::admin::{Action, Actor, Admin, Deliveries, DeliveryStatus, Level};

use super::shop::{Shop, dead_of, id, json, maria, says, target};

/// Returns the JSON of every admin response that can contain an error or a payload.
async fn everything(admin: &Admin) -> String {
    let errors = admin.errors(None, 0..10).await.unwrap();
    let requeue = Action::requeue(dead_of("h").error(errors.kinds[0].id));
    let mut dead = Deliveries::default();
    dead.status = Some(DeliveryStatus::Dead);
    let mut all = json(&(
        errors,
        admin.overview().await.unwrap(),
        admin.plan(requeue).await.unwrap(),
        admin.held_keys(None, None, 10).await.unwrap(),
        admin.deliveries(&dead, 10).await.unwrap(),
        admin.deliveries(&Deliveries::default(), 10).await.unwrap(),
        admin.find("k", None).await.unwrap(),
        admin.find("job.v1", None).await.unwrap(),
    ));
    for delivery in ["h#dead", "other#dead", "h#k:1", "h#k:2"] {
        all += &json(&admin.explain(&id(delivery)).await.unwrap());
    }
    all
}

/// Creates a dead letter and a blocked key whose errors have this message. Their payloads hold the
/// message as Unicode escapes, so its plain text appears only where an error is shown.
async fn troubled(fields: &str, message: &str) -> Shop {
    let shop = Shop::new();
    let escaped: String = message
        .encode_utf16()
        .map(|unit| format!("\\u{unit:04x}"))
        .collect();
    for (delivery, how) in [("h#dead", "dies"), ("h#k:1", "fails")] {
        let payload = format!(r#"{{"does":"{how} {escaped}",{fields}}}"#);
        let headers = [
            ("Authorization", "Bearer QQQheadervalue"),
            ("tenant", "acme"),
        ];
        shop.publish_with(delivery, &payload, |event| {
            event.envelope.headers = event.envelope.headers.with(headers).unwrap()
        })
        .await;
    }
    shop.publish("h#k:2", "").await;
    shop.drain("h").await;
    shop
}

#[tokio::test(start_paused = true)]
async fn a_redacted_value_stays_hidden_when_quoted_in_an_error_message() {
    let long = format!("QQQ{}", "x".repeat(5_000));
    for (fields, message) in [
        (r#""password":"QQQ""#, "wrong: QQQ"),
        (
            r#""a":[{"b":{"cards" : [{"holder":"QQQ"}]}}]"#,
            "QQQ is blocked",
        ),
        (r#""pass\u0077ord":"\u0051QQ""#, "wrong: QQQ"),
        (r#""accessToken":"QQQ\"\n""#, r#"invalid: "QQQ\"\n""#),
        (r#""clientsecret":"QQQ""#, "wrong: QQQ"),
        (
            r#""E-Mail":"QQQ+ü@example.org""#,
            "for url (https://crm.example/?to=QQQ%2B%C3%BC%40example.org)",
        ),
        (
            r#""secret":"QQQ and more""#,
            "sent q=QQQ+and+more, then QQQ%20and%20more",
        ),
        (r#""a":1"#, "QQQheadervalue has expired"),
        (&format!(r#""token":"{long}""#), &format!("cut: {long}")),
    ] {
        let shop = troubled(fields, message).await;
        let admin = shop.admin.clone().hide(["email"]);
        for admin in [admin.clone(), admin.at_most(Level::Look)] {
            assert!(!everything(&admin).await.contains("QQQ"), "{message}");
            // The payload field `does` also holds the secret, as Unicode escapes. A search decodes
            // those, so redact that field too.
            assert_eq!(
                admin.hide(["does"]).find("QQQ", None).await.unwrap().events,
                []
            );
        }
        let open = shop.admin.hide_nothing();
        // The worker has redacted the usual names before it stored the error.
        let stored = json(&open.errors(None, 0..1).await.unwrap());
        assert_eq!(
            stored.contains("QQQ"),
            fields.contains("E-Mail"),
            "{stored}"
        );
        assert_eq!(open.find("QQQ", None).await.unwrap().events.len(), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn redaction_leaves_the_rest_of_the_payload_unchanged() {
    let shop = Shop::new();
    let payload = |card| {
        format!(
            r#"{{"z": 1.10, "card":{card},"discard":1e400,"a":["token"],"secretary":12345678901234567890123}}"#
        )
    };
    shop.publish_with("h#e", &payload(r#"{"a":["}",{}]}"#), |_| {})
        .await;
    assert_eq!(
        shop.explain("h#e").await.event.unwrap().payload,
        Some(payload(r#""[hidden]""#))
    );
}

#[tokio::test(start_paused = true)]
async fn view_only_access_hides_payloads_and_the_values_in_error_messages() {
    let shop = troubled(r#""town":"Lisbon""#, "no account for \"Alice\"").await;
    let reader = shop.admin.at_most(Level::Read);
    let looker = reader
        .clone()
        .at_most(Level::Look)
        .at_most(Level::Act)
        .hide_nothing();
    for text in ["Lisbon", "Alice", "acme"] {
        says(&everything(&reader).await, text);
        assert!(!everything(&looker).await.contains(text), "{text}");
        assert_eq!(looker.find(text, None).await.unwrap().events, []);
    }
    says(&everything(&looker).await, "no account for <text>");
}

#[tokio::test(start_paused = true)]
async fn an_action_is_forbidden_if_the_admin_api_or_the_user_is_read_only() {
    let shop = Shop::new();
    let plan = shop.plan(Action::Pause(target("h", None))).await;
    for (of_admin, of_actor) in [(Level::Read, Level::Act), (Level::Act, Level::Read)] {
        let (admin, actor) = (
            shop.admin.clone().at_most(of_admin),
            maria().at_most(of_actor),
        );
        for answer in [
            admin.act(plan.clone(), &actor, "").await,
            admin.continue_action(1, &actor).await,
        ] {
            assert_eq!(answer.unwrap_err().code(), "RELAYBUS_FORBIDDEN");
        }
    }
    assert_eq!(shop.admin.pauses().await.unwrap(), []);
    let done = shop
        .admin
        .act(plan, &Actor::new("a\0b"), &"ü".repeat(9_000))
        .await
        .unwrap();
    assert_eq!((&*done.actor, done.reason), ("ab", "ü".repeat(500)));
}
