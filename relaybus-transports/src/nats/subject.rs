//! The rules for subjects, and the names that derive from them.

/// The server closes a connection whose protocol line exceeds 4,096 bytes, which would fail other sends too.
const MAX_BYTES: usize = 2048;

/// Says why messages cannot be sent to `subject`, if they cannot.
pub(super) fn fault_for_sending(subject: &str) -> Option<&'static str> {
    if subject.split('.').any(is_wildcard) {
        return Some("only a received destination may have a wildcard, so name one subject");
    }
    fault(subject)
}

/// Says why `subject`, which may have wildcards, is invalid, if it is.
pub(super) fn fault(subject: &str) -> Option<&'static str> {
    if subject.len() > MAX_BYTES {
        Some("a subject must not exceed 2,048 bytes")
    } else if subject
        .contains(|character: char| character.is_whitespace() || character.is_control())
    {
        Some("a subject must not contain whitespace or control characters")
    } else if subject.split('.').any(str::is_empty) {
        Some("a subject must consist of non-empty tokens with dots between them")
    } else if subject.rsplit('.').skip(1).any(|token| token == ">") {
        Some("the wildcard `>` must be the last token")
    } else {
        None
    }
}

fn is_wildcard(token: &str) -> bool {
    matches!(token, "*" | ">")
}

/// Whether some subject matches both patterns.
pub(super) fn overlap(one: &str, other: &str) -> bool {
    let (mut one, mut other) = (one.split('.'), other.split('.'));
    loop {
        match (one.next(), other.next()) {
            (None, None) | (Some(">"), Some(_)) | (Some(_), Some(">")) => return true,
            (Some(left), Some(right)) if left == right || left == "*" || right == "*" => {}
            _ => return false,
        }
    }
}

/// Whether every subject that matches `inner` also matches `outer`.
pub(super) fn covers(outer: &str, inner: &str) -> bool {
    let (mut outer, mut inner) = (outer.split('.'), inner.split('.'));
    loop {
        match (outer.next(), inner.next()) {
            (None, None) | (Some(">"), Some(_)) => return true,
            (Some(left), Some(right)) if left == right || left == "*" && right != ">" => {}
            _ => return false,
        }
    }
}

/// A pattern that matches every subject which a transform with this destination can produce.
pub(super) fn of_transform(destination: &str) -> String {
    let mut tokens = Vec::new();
    for token in destination.split('.') {
        if !token.contains(['{', '$']) {
            tokens.push(token);
        } else if ["split", "slice"]
            .iter()
            .any(|function| token.to_ascii_lowercase().contains(function))
        {
            tokens.push(">");
            break;
        } else {
            tokens.push("*");
        }
    }
    tokens.join(".")
}

pub(super) fn of_dead_letters(group: &str) -> String {
    format!("relaybus.dead.{group}")
}

/// A consumer's name cannot contain `.`, `*`, `>` or a path separator. Different inputs give different names. The
/// server stores them, so this format never changes.
pub(super) fn consumer_name(group: &str, subject: &str) -> String {
    let escape = |byte: u8| match byte {
        b'.' => "_".to_owned(),
        _ if byte.is_ascii_alphanumeric() || byte == b'-' => char::from(byte).to_string(),
        _ => format!("={byte:02X}"),
    };
    let escaped: String = subject.bytes().map(escape).collect();
    format!("{group}~{escaped}")
}

/// The command that creates a stream for `subject`.
pub(super) fn stream_command(subject: &str) -> String {
    let (name, subject) = if subject.starts_with("relaybus.dead.") {
        ("DEAD_LETTERS".to_owned(), "relaybus.dead.>")
    } else {
        let words = subject.split(|character: char| !character.is_ascii_alphanumeric());
        let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
        (words.join("_").to_ascii_uppercase(), subject)
    };
    let name = if name.is_empty() { "EVENTS" } else { &name };
    format!("nats stream add {name} --subjects '{subject}' --storage file --defaults")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_overlap_when_one_subject_matches_both() {
        for (one, other, expected) in [
            ("a.b", "a.b", true),
            ("a.*", "*.b", true),
            ("a.>", "a.b.c", true),
            ("a.>", "a", false),
            ("a.*", "a.b.c", false),
            ("a.b", "a.c", false),
        ] {
            assert_eq!(
                (overlap(one, other), overlap(other, one)),
                (expected, expected),
                "{one} {other}"
            );
        }
    }

    #[test]
    fn a_pattern_covers_only_narrower_ones() {
        for (outer, inner) in [
            ("a.*", "a.b"),
            ("a.>", "a.*"),
            ("a.>", "a.b.c"),
            (">", "a.>"),
        ] {
            assert!(
                covers(outer, inner) && covers(inner, inner),
                "{outer} {inner}"
            );
            assert!(!covers(inner, outer), "{inner} {outer}");
        }
        assert!(!covers("a.>", "a") && !covers("a.*", "a.b.c") && !covers("a.*", "*.b"));
    }

    #[test]
    fn a_transforms_functions_become_wildcards() {
        assert_eq!(of_transform("a.{{partition(3,1)}}.$1.>"), "a.*.*.>");
        assert_eq!(of_transform("a.{{SplitFromLeft(1,2)}}.b"), "a.>");
    }

    #[test]
    fn consumer_names_are_stable_and_distinct() {
        let names = ["a.b", "a_b", "a.*", "a.>"].map(|subject| consumer_name("g", subject));
        assert_eq!(names, ["g~a_b", "g~a=5Fb", "g~a_=2A", "g~a_=3E"]);
    }
}
