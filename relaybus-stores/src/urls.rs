//! Finds a password that a malformed URL puts into its host, database name or options, which errors and logs quote.

/// Whether a password continues after the end of the host. That happens in a list of URLs, and when the password
/// contains an unescaped `/`, `?` or `#`. An `@` in an option's value or in a database name such as `app@eu` is valid.
pub(crate) fn has_misplaced_password(url: &str) -> bool {
    let rest: &str = url.split_once("://").map_or(url, |(_, rest)| rest);
    let (rest, fragment) = rest.split_once('#').unwrap_or((rest, ""));
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (authority, database) = rest.split_once('/').unwrap_or((rest, ""));
    let is_login = |(before, after): (&str, &str)| {
        before.contains([':', '/'])
            || after.contains('/')
            || after.contains(':') && !authority.contains('@')
    };
    let after_login: &str = rest.rsplit('@').next().unwrap_or(rest);
    let mut names = query.split('&').filter_map(|pair| pair.split('=').next());
    database.rsplit_once('@').is_some_and(is_login)
        || after_login.to_ascii_lowercase().contains("password=")
        || names.any(|name| name.contains('@'))
        || fragment.contains('@')
}

/// Replaces the values that may contain a password in options such as `sslpassword`. sqlx ignores an option that it
/// does not know, and logs its value.
#[cfg(feature = "postgres")]
pub(crate) fn without_ignored_passwords(url: &str) -> String {
    let Some((base, query)) = url.split_once('?') else {
        return url.to_owned();
    };
    let options = query.split('&').map(|pair| {
        let name: &str = pair.split('=').next().unwrap_or(pair);
        let lower: String = pair.to_ascii_lowercase();
        let signs = ["password=", "passwd=", "pass=", "pwd=", "://"];
        let is_used: bool =
            matches!(name, "password" | "user" | "application_name") || name.starts_with("options");
        if !is_used && signs.iter().any(|sign| lower.contains(sign)) {
            format!("{name}=hidden")
        } else {
            pair.to_owned()
        }
    });
    format!("{base}?{}", Vec::from_iter(options).join("&"))
}
