//! Explains why the driver rejects a URL. The driver's own message is not used, because it may quote the password.

use mongodb::error::ErrorKind;
use mongodb::options::ConnectionString;
use relaybus::Error;

use crate::mongodb::error::DriverError;

pub(crate) const INVALID: &str = "the MongoDB URL is not valid: write `mongodb://user:password@host:27017/database?option=value`, and percent-encode special characters in the password";

pub(crate) fn error_of(url: &str, error: DriverError) -> Error {
    match &*error.kind {
        ErrorKind::DnsResolve { .. } => Error::store_retryable(
            "could not look up the hosts of the MongoDB URL, see the cause",
            error,
        ),
        ErrorKind::Io(_) | ErrorKind::InvalidTlsConfig { .. } => Error::configuration(format!(
            "the TLS files named in the MongoDB URL cannot be used ({}): check their paths and contents",
            error.kind
        )),
        kind if kind.to_string().contains("'dns-resolver'") => Error::configuration(
            "this program was built without support for `mongodb+srv://`: enable the feature `dns-resolver` of the crate `mongodb`, or list the hosts in a `mongodb://` URL",
        ),
        _ => Error::configuration(match rejected_option(url) {
            Some(name) if name.eq_ignore_ascii_case("compressors") => format!(
                "the MongoDB driver rejects the option `{name}` in the URL: remove it, or enable a compression feature of the crate `mongodb`, such as `zstd-compression`"
            ),
            Some(name) => format!(
                "the MongoDB driver rejects the option `{name}` in the URL: check its spelling and its value, or remove it"
            ),
            None => INVALID.to_owned(),
        }),
    }
}

/// Returns the name of the first URL option that the driver rejects, for an error message. If a password contains `?`,
/// the rest of that password looks like an option and must not be shown. So this returns a name only if no `@` follows
/// the `?` and the URL is valid up to that option.
fn rejected_option(url: &str) -> Option<&str> {
    let (base, query) = url
        .split_once('?')
        .filter(|(_, query)| !query.contains('@'))?;
    let options: Vec<&str> = query.split('&').collect();
    let accepts = |options: &[&str]| {
        let url: String = format!("{base}?{}", options.join("&"));
        ConnectionString::parse(url.trim_end_matches('?')).is_ok()
    };
    if accepts(&options) {
        return None;
    }
    let accepted: usize = (0..options.len()).rfind(|count| accepts(&options[..*count]))?;
    options[accepted].split('=').next()
}
