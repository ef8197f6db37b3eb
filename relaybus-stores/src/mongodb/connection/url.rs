//! Reads a URL, and explains why the driver rejects one. The driver's own message is not used, because it may quote the
//! password.

use mongodb::error::ErrorKind;
use mongodb::options::{ClientOptions, ConnectionString};
use relaybus::{Error, Result};

use crate::mongodb::error::DriverError;

/// The connection pool size of a MongoDB client that the store creates, unless the URL sets `maxPoolSize`. It is large
/// because each write occupies a connection until a majority of the replica set has acknowledged it.
const CONNECTIONS: u32 = 100;
const INVALID: &str = "the MongoDB URL is not valid: write `mongodb://user:password@host:27017/database?option=value`, and percent-encode special characters in the password";

/// The options of the store's own client. The module documentation of `mongodb` must list each that differs from the
/// driver's.
pub(crate) async fn client_options(url: &str) -> Result<ClientOptions> {
    if crate::urls::has_misplaced_password(url) {
        return Err(Error::configuration(INVALID));
    }
    let parsed = ClientOptions::parse(url).await;
    let mut options: ClientOptions = parsed.map_err(|error| error_of(url, error))?;
    options
        .max_pool_size
        .get_or_insert(CONNECTIONS.max(options.min_pool_size.unwrap_or(0)));
    Ok(options)
}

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

#[cfg(test)]
mod tests {
    use super::{ClientOptions, client_options};

    const PARAMETERS: &str = "appName=shop&retryReads=false&retryWrites=false&connectTimeoutMS=21000\
        &serverSelectionTimeoutMS=22000&heartbeatFrequencyMS=9000&maxIdleTimeMS=23000&minPoolSize=1&maxConnecting=3\
        &readConcernLevel=majority&readPreference=primaryPreferred&w=1&journal=true&wtimeoutMS=24000";

    #[tokio::test]
    async fn client_options_differ_from_the_drivers_only_in_the_default_pool_size() {
        for (query, size) in [
            ("replicaSet=rs0", 100),
            (PARAMETERS, 100),
            ("maxPoolSize=7", 7),
        ] {
            let url: String = format!("mongodb://localhost/shop?{query}");
            let mut expected: ClientOptions = ClientOptions::parse(&url).await.unwrap();
            expected.max_pool_size = Some(size);
            assert_eq!(client_options(&url).await.unwrap(), expected);
        }
    }
}
