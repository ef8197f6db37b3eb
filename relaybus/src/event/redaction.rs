//! Redacts fields from JSON without reformatting the rest, and removes their values from error messages that
//! quote them. The admin API applies it to what it shows, and a worker to the error of a failed attempt.

use std::collections::BTreeSet;
use std::sync::Arc;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::event::Envelope;

/// The placeholder that replaces a redacted value. In JSON it appears as a string.
#[doc(alias = "REDACTED")]
pub const HIDDEN: &str = "[hidden]";

/// Shorter values occur in messages by chance, and redacting them there would reveal them.
const SHORTEST_SECRET: usize = 3;
/// A word of at least this length within a redacted value is also redacted alone, such as the token after
/// `Bearer`.
const LONG_WORD: usize = 12;
/// A name of at least this length is unlikely to end another word by chance, as `card` ends `discard`.
const LONG_NAME: usize = 5;

/// The characters that are percent-encoded in the URLs that HTTP clients quote in their errors.
const ENCODED_IN_URLS: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'*');

/// How many levels of JSON encoded in a JSON string are searched. Webhook bodies are often encoded this way.
const WRAPPINGS: u8 = 3;

/// The names that are redacted by default. `docs/operations.md` lists them.
const USUAL: [&str; 25] = [
    "password",
    "passwd",
    "pwd",
    "passphrase",
    "passcode",
    "secret",
    "token",
    "authorization",
    "basic auth",
    "credential",
    "jwt",
    "cookie",
    "session id",
    "sessid",
    "session key",
    "api key",
    "access key",
    "auth key",
    "private key",
    "signing key",
    "encryption key",
    "subscription key",
    "card",
    "cvv",
    "cvc",
];

/// Further URL parameters that are redacted, such as those of signed URLs. As field names, these are mostly harmless.
const PARAMETERS: [&str; 4] = ["code", "key", "otp", "sig"];

/// The names of the redacted fields, in lower case and without separators.
#[derive(Clone, Debug, Default)]
pub(crate) struct Redaction(Arc<[String]>);

impl Redaction {
    pub(crate) fn usual() -> Self {
        Self::default().and(USUAL)
    }

    pub(crate) fn is_off(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn and(&self, fields: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        let more = fields.into_iter().map(|field| words_of(field.as_ref()).0);
        Self(
            self.0
                .iter()
                .cloned()
                .chain(more.filter(|name| !name.is_empty()))
                .collect(),
        )
    }

    /// Returns `json` with the redacted values replaced.
    pub(crate) fn of(&self, json: &str) -> String {
        self.split(json, WRAPPINGS, &mut |_| {})
    }

    /// Returns `text` without the passwords and the redacted parameters of its URLs.
    pub(crate) fn of_urls(&self, text: &str) -> String {
        self.split_urls(text, &mut |_| {})
    }

    /// Returns an event's redacted values, in each encoding in which an error might quote them.
    pub(crate) fn secrets(&self, event: &Envelope) -> Secrets {
        let mut secrets = BTreeSet::new();
        for json in [event.payload.as_str(), event.headers.as_json()] {
            self.split(json, WRAPPINGS, &mut |value| {
                let text = text_of(value);
                secrets.insert(value.trim_matches('"').to_owned());
                secrets.insert(format!("{text:?}").trim_matches('"').to_owned());
                let in_url = utf8_percent_encode(&text, ENCODED_IN_URLS).to_string();
                secrets.extend([in_url.replace("%20", "+"), in_url]);
                let words = text.split(' ').filter(|word| word.len() >= LONG_WORD);
                secrets.extend(words.map(str::to_owned));
                secrets.insert(text);
            });
        }
        secrets.retain(|secret| secret.len() >= SHORTEST_SECRET);
        Secrets(secrets)
    }

    /// Returns the redacted JSON, and passes each removed string and number to `hidden`. It recurses at most
    /// `wrappings` levels into JSON encoded in strings, because a publisher controls how deeply a payload is
    /// nested.
    fn split(&self, json: &str, wrappings: u8, hidden: &mut dyn FnMut(&str)) -> String {
        let mut shown = String::with_capacity(json.len());
        // How deep inside of a hidden value this is.
        let mut depth: Option<usize> = None;
        let mut rest = json;
        while !rest.is_empty() {
            let token;
            (token, rest) = rest.split_at(token_length(rest));
            let is_name = token.starts_with('"') && rest.trim_start().starts_with(':');
            depth = match (depth, token.trim()) {
                (None, _) if is_name && self.hides(&text_of(token)) => {
                    shown.extend([token, ":\"", HIDDEN, "\""]);
                    Some(0)
                }
                (None, _) if token.contains(['\\', '@', '=']) => {
                    shown.push_str(&self.inside_string(token, wrappings, hidden));
                    None
                }
                (None, _) => {
                    shown.push_str(token);
                    None
                }
                (Some(_), "" | ":" | ",") => depth,
                (Some(depth), "{" | "[") => Some(depth + 1),
                (Some(depth), "}" | "]") => (depth > 1).then(|| depth - 1),
                (Some(depth), value) => {
                    if !is_name && !matches!(value, "true" | "false" | "null") {
                        hidden(value);
                    }
                    (depth > 0).then_some(depth)
                }
            };
        }
        shown
    }

    /// Redacts the secrets of URLs and the fields of encoded JSON within a JSON string.
    fn inside_string(&self, token: &str, wrappings: u8, hidden: &mut dyn FnMut(&str)) -> String {
        if self.is_off() {
            return token.to_owned();
        }
        let text: String = text_of(token);
        let mut shown: String = self.split_urls(&text, hidden);
        if wrappings > 0 && token.contains('{') && token.contains('\\') {
            shown = self.split(&shown, wrappings - 1, hidden);
        }
        if shown == text {
            token.to_owned()
        } else {
            serde_json::Value::from(shown).to_string()
        }
    }

    /// Like [`Self::of_urls`], and passes each removed parameter value to `hidden`. A URL may be relative.
    fn split_urls(&self, text: &str, hidden: &mut dyn FnMut(&str)) -> String {
        if self.is_off() {
            return text.to_owned();
        }
        let (mut shown, mut rest) = (String::new(), text);
        while let Some(start) = rest.find(['?', '&', '#']) {
            let (before, after) = rest.split_at(start + 1);
            shown.push_str(before);
            rest = after;
            let end = after.find(|c: char| !c.is_ascii_alphanumeric() && !"_-.;%[]".contains(c));
            let (name, tail) = after.split_at(end.unwrap_or(after.len()));
            let Some(tail) = tail
                .strip_prefix('=')
                .filter(|_| self.hides_parameter(name))
            else {
                continue;
            };
            let end = tail.find(|c: char| c.is_whitespace() || "&#\"'`<>()\\".contains(c));
            // Punctuation after a URL belongs to the sentence.
            let value = tail[..end.unwrap_or(tail.len())].trim_end_matches(['.', ',', ':', ';']);
            if !value.is_empty() {
                hidden(value);
                shown.extend([name, "=", HIDDEN]);
                rest = &tail[value.len()..];
            }
        }
        without_passwords(&(shown + rest))
    }

    fn hides_parameter(&self, name: &str) -> bool {
        let name = name.strip_prefix("amp;").unwrap_or(name);
        let lower = name.to_ascii_lowercase();
        PARAMETERS.contains(&&*lower) || lower.ends_with("signature") || self.hides(name)
    }

    fn hides(&self, field: &str) -> bool {
        let (letters, edges) = words_of(field);
        let is_edge = |place: usize| edges.binary_search(&place).is_ok();
        self.0.iter().any(|name| {
            letters.match_indices(name.as_str()).any(|(start, _)| {
                let end = start + name.len();
                let is_plural = letters[end..].starts_with('s') && is_edge(end + 1);
                (is_edge(start) || name.len() >= LONG_NAME) && (is_edge(end) || is_plural)
            })
        })
    }
}

/// Replaces the password of each URL in `text` with [`HIDDEN`].
#[doc(alias = "mask")]
#[must_use]
pub fn without_passwords(text: &str) -> String {
    let mut parts = text.split("://");
    let mut shown: String = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        shown.push_str("://");
        let part = &without_password_parameters(part);
        let end = part.find(|c: char| c.is_whitespace() || "/?#\"\\".contains(c));
        let login: Option<&str> = part[..end.unwrap_or(part.len())]
            .rsplit_once('@')
            .map(|(login, _)| login);
        match login.zip(login.and_then(|login| login.split_once(':'))) {
            Some((login, (user, _))) => shown.extend([user, ":", HIDDEN, &part[login.len()..]]),
            None => shown.push_str(part),
        }
    }
    shown
}

/// Hides query parameters such as `password` and `sslpassword` in the URL with which `text` begins.
fn without_password_parameters(text: &str) -> String {
    let end = text.find(|c: char| c.is_whitespace() || "\"`\\".contains(c));
    let (url, rest) = text.split_at(end.unwrap_or(text.len()));
    let Some((base, query)) = url.split_once('?') else {
        return text.to_owned();
    };
    let parameters = query.split('&').map(|pair| match pair.split_once('=') {
        Some((name, _)) if name.to_ascii_lowercase().ends_with("password") => {
            format!("{name}={}", HIDDEN)
        }
        _ => pair.to_owned(),
    });
    format!("{base}?{}{rest}", Vec::from_iter(parameters).join("&"))
}

/// The letters and digits of a name in lower case, and the places where a word may begin or end.
fn words_of(name: &str) -> (String, Vec<usize>) {
    let (mut letters, mut edges) = (String::new(), Vec::new());
    let mut before = ' ';
    for character in name.chars() {
        if !character.is_lowercase() || !before.is_alphabetic() {
            edges.push(letters.len());
        }
        letters.extend(character.to_lowercase().filter(|c| c.is_alphanumeric()));
        before = character;
    }
    edges.push(letters.len());
    (letters, edges)
}

fn token_length(json: &str) -> usize {
    let bytes = json.as_bytes();
    if bytes.first() != Some(&b'"') {
        let end = bytes
            .iter()
            .position(|byte| b"{}[]:,\" \t\r\n".contains(byte));
        return end.unwrap_or(bytes.len()).max(1);
    }
    let mut place = 1;
    while let Some(byte) = bytes.get(place) {
        place += if *byte == b'\\' { 2 } else { 1 };
        if *byte == b'"' {
            break;
        }
    }
    place.min(bytes.len())
}

fn text_of(token: &str) -> String {
    serde_json::from_str(token).unwrap_or_else(|_| token.to_owned())
}

/// The redacted values of one event.
#[derive(Default)]
pub(crate) struct Secrets(BTreeSet<String>);

impl Secrets {
    /// Removes the values from `message`, including a partial value at the end of a truncated message.
    pub(crate) fn out_of(&self, message: &str) -> String {
        let mut is_hidden = vec![false; message.len()];
        for secret in &self.0 {
            for (start, _) in message.match_indices(secret.as_str()) {
                is_hidden[start..start + secret.len()].fill(true);
            }
            let cut = (SHORTEST_SECRET..=secret.len().min(message.len()))
                .rfind(|&length| message.as_bytes().ends_with(&secret.as_bytes()[..length]));
            is_hidden[message.len() - cut.unwrap_or(0)..].fill(true);
        }
        let mut shown = String::new();
        for (place, character) in message.char_indices() {
            if !is_hidden[place] {
                shown.push(character);
            } else if place == 0 || !is_hidden[place - 1] {
                shown.push_str(HIDDEN);
            }
        }
        shown
    }
}
