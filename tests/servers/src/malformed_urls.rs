//! Mistyped URLs with a password, for tests that no error or log line reveals it.

/// The password in every URL, or a part of it.
pub const SECRET: &str = "hunter2";

/// Returns mistyped URLs for `address`, a `host:port`. No URL can lead to another server, however it is parsed. `login`
/// must be a valid `user:password`, so that errors after authentication are tested too.
pub fn all(scheme: &str, login: &str, address: &str) -> Vec<String> {
    let first = format!("{scheme}://{login}@{address}/missing");
    let secret = format!("app:{SECRET}@{address}/missing");
    let mut urls = vec![
        format!("{scheme}:/{secret}"),
        format!("{scheme}//{secret}"),
        format!("other://{secret}"),
        format!("{scheme}://app:{SECRET}@{address}port/missing"),
        format!("{scheme}://app:{SECRET}/missing"),
        format!("{first},{secret}"),
        format!("{first}&password={SECRET}"),
        format!("{first}?Password={SECRET}"),
        format!("{first}?sslpassword={SECRET}"),
        format!("{first}?timeout=5?password={SECRET}"),
        format!("{first}?timeout=5,{scheme}://{secret}"),
    ];
    for separator in [",", ", ", ";", " ", "\n"] {
        urls.push(format!("{first}{separator}{scheme}://{secret}"));
    }
    for unescaped in ['/', '?', '#'] {
        // The last two prefixes end in a valid host and port, so a parser may accept the URL.
        for start in [
            format!("app:{SECRET}"),
            address.to_owned(),
            format!("{login}@{address}"),
        ] {
            urls.push(format!(
                "{scheme}://{start}{unescaped}{SECRET}@{address}/missing"
            ));
        }
    }
    urls
}
