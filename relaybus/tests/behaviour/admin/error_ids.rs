//! Grouping errors by fingerprint. Each paragraph of `error_ids.txt` must form exactly one error
//! group.

use std::collections::HashMap;

use relaybus::admin::ErrorId;

use super::shop::handler;

fn kind(of: &str, name: &str, message: &str) -> ErrorId {
    ErrorId::of(
        &handler(of),
        &serde_json::json!({ "name": name, "message": message }).to_string(),
    )
}

#[test]
fn error_messages_are_grouped_by_cause() {
    let (mut firsts, mut wrong) = (HashMap::new(), Vec::new());
    for group in include_str!("error_ids.txt").split("\n\n") {
        let first = group.lines().next().unwrap();
        let id = kind("h", "Error", first);
        let apart = group.lines().filter(|line| kind("h", "Error", line) != id);
        wrong.extend(apart.map(|line| format!("apart: {first} | {line}")));
        wrong.extend(
            firsts
                .insert(id, first)
                .map(|other| format!("together: {first} | {other}")),
        );
        assert_eq!(id.to_string().parse::<ErrorId>().unwrap(), id);
    }
    assert!(wrong.is_empty() && firsts.len() > 50, "{wrong:#?}");
}

#[test]
fn errors_are_grouped_by_handler_error_name_and_first_message_line() {
    let id = kind("h", "Error", "no");
    assert_ne!(kind("i", "Error", "no"), id);
    assert_ne!(kind("h", "TimeoutError", "no"), id);
    assert_eq!(kind("h", "Error", "no\nstack backtrace:"), id);
}

#[test]
fn a_message_truncated_at_any_character_can_be_fingerprinted() {
    let text = "é'ü' “ä\\“ /ö/µ status:5µs a://😀 订1单 x_Ü \"\\é";
    for (place, _) in text.char_indices() {
        let (front, back) = text.split_at(place);
        assert_ne!(kind("h", "Error", front), kind("i", "Error", back));
    }
}
