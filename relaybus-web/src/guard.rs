//! Protection against CSRF and DNS rebinding for all requests, and the security headers of every response.

use std::net::IpAddr;

use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::uri::Authority;
use axum::http::{HeaderValue, StatusCode};
use axum::middleware::Next;
use axum::response::Response;

use relaybus::__private::Escaped;

use crate::access::{credentials, header};

const POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; connect-src 'self'; img-src 'self'; \
    form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

pub(crate) fn check(request: &Parts, hosts: &[String]) -> Result<(), (StatusCode, &'static str)> {
    let host = header(request, "host").or(request.uri.authority().map(Authority::as_str));
    let Some(host) = host.filter(|host| is_known(host, hosts)) else {
        let advice =
            "This host name is not allowed for the dashboard: add it with `hosts(..)` or `--host`.";
        return Err((StatusCode::MISDIRECTED_REQUEST, advice));
    };
    if request.method.is_safe() || is_our_own(request, host) {
        return Ok(());
    }
    Err((
        StatusCode::FORBIDDEN,
        "Rejected by CSRF protection: a change must come from the dashboard's own pages or carry a bearer token.",
    ))
}

/// The owner of any other host name could point it at this server, which would give their pages the dashboard's
/// origin.
fn is_known(host: &str, hosts: &[String]) -> bool {
    host.parse::<Authority>().is_ok_and(|authority| {
        let name = authority.host().trim_matches(['[', ']']);
        let is_named =
            |known: &String| known.eq_ignore_ascii_case(name) || known.eq_ignore_ascii_case(host);
        name == "localhost" || name.parse::<IpAddr>().is_ok() || hosts.iter().any(is_named)
    })
}

/// Browsers omit `Sec-Fetch-Site` over plain HTTP. A page cannot make a browser send a bearer token to another
/// origin.
fn is_our_own(request: &Parts, host: &str) -> bool {
    match (header(request, "sec-fetch-site"), header(request, "origin")) {
        (Some(site), _) => site == "same-origin",
        (None, Some(origin)) => origin
            .split_once("://")
            .is_some_and(|(_, origin)| origin == host),
        (None, None) => credentials(request, "bearer").is_some(),
    }
}

/// Adds the security headers and logs the request. Query strings contain keys, ids and secrets, so only the path
/// is logged.
pub(crate) async fn finish(request: Request, next: Next) -> Response {
    let (method, path) = (request.method().clone(), request.uri().path().to_owned());
    let mut response = next.run(request).await;
    tracing::debug!(method = %Escaped(&method), path, status = response.status().as_u16(), "dashboard request");
    for (name, value) in [
        ("content-security-policy", POLICY),
        ("cache-control", "no-store"),
        ("referrer-policy", "same-origin"),
        ("x-content-type-options", "nosniff"),
        ("cross-origin-resource-policy", "same-origin"),
    ] {
        response
            .headers_mut()
            .entry(name)
            .or_insert(HeaderValue::from_static(value));
    }
    response
}
