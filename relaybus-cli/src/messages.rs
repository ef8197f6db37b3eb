//! Prints usage errors and failures, without the passwords that the arguments contain.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue};
use relaybus::admin::HIDDEN;
use relaybus::admin::words::without_passwords;

/// Subcommand names that users may guess, and the command to suggest for each. clap itself suggests only similarly
/// spelled names at the same level.
const OTHER_NAMES: [(&[&str], &str); 6] = [
    (&["requeue", "replay", "redrive"], "dead requeue"),
    (&["discard", "delete"], "dead discard"),
    (&["save", "export"], "dead save"),
    (&["retry"], "run-now"),
    (&["dlq", "errors"], "dead"),
    (&["search"], "find"),
];

/// The example URLs in the stores' error messages. Their password is a placeholder, so they are not masked.
const EXAMPLE_URLS: [&str; 2] = [
    "`postgres://user:password@host:port/database`",
    "`mongodb://user:password@host:27017/database?option=value`",
];

pub(crate) fn print_usage(mut usage: clap::Error, arguments: &[OsString]) {
    if let Some(ContextValue::String(typed)) = usage.get(ContextKind::InvalidSubcommand)
        && let Some((_, meant)) = OTHER_NAMES
            .iter()
            .find(|(names, _)| names.contains(&typed.as_str()))
    {
        usage.insert(
            ContextKind::SuggestedSubcommand,
            ContextValue::Strings(vec![(*meant).to_owned()]),
        );
    }
    let text: String = usage.to_string();
    match masked(&text, arguments) {
        masked if usage.use_stderr() && masked != text => eprint!("{masked}"),
        _ => drop(usage.print()),
    }
}

/// Masks the passwords in `text`. A password from `arguments` is masked even if it contains characters that end a URL.
pub(crate) fn masked(text: &str, arguments: &[OsString]) -> String {
    for example in EXAMPLE_URLS {
        if let Some((before, after)) = text.split_once(example) {
            return [masked(before, arguments), masked(after, arguments)].join(example);
        }
    }
    let mut text: String = text.to_owned();
    for argument in arguments.iter().filter_map(|argument| argument.to_str()) {
        let login: Option<&str> = argument
            .split_once("://")
            .and_then(|(_, rest)| Some(rest.rsplit_once('@')?.0));
        if let Some((user, _)) = login.and_then(|login| login.split_once(':')) {
            text = text.replace(login.unwrap_or_default(), &format!("{user}:{HIDDEN}"));
        }
        for pair in argument.split([' ', '&', '?', ';']) {
            if let Some((name, _)) = pair
                .split_once('=')
                .filter(|(name, _)| name.to_lowercase().ends_with("password"))
            {
                text = text.replace(pair, &format!("{name}={HIDDEN}"));
            }
        }
    }
    without_passwords(&text)
}
