//! The standalone dashboard server and its single-use sign-in link.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::Router;
use axum::http::StatusCode;
use axum::http::header::SET_COOKIE;
use axum::http::request::Parts;
use axum::middleware::from_fn;
use axum::response::{AppendHeaders, IntoResponse, Redirect};
use axum::routing::get;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use relaybus::admin::Actor;
use relaybus::{Error, Result};
use tokio::net::TcpListener;

use crate::access::{Access, cookie, is_secret};
use crate::guard;

/// A standalone dashboard server that is bound to its address. Call [`Server::run`] to start serving requests.
#[must_use]
pub struct Server {
    listener: TcpListener,
    router: Router,
    link: String,
}

impl Server {
    /// Returns the URL to open in a browser. For a server from
    /// [`Dashboard::listen_locally`](crate::Dashboard::listen_locally), this is a sign-in link that works only
    /// once.
    #[must_use]
    pub fn link(&self) -> &str {
        &self.link
    }

    /// Serves requests until the future is dropped.
    ///
    /// # Errors
    /// Returns any I/O error from the listener.
    ///
    /// # Cancel safety
    /// Dropping the future stops accepting connections. Requests and actions that have already started continue.
    pub async fn run(self) -> std::io::Result<()> {
        axum::serve(
            self.listener,
            self.router
                .into_make_service_with_connect_info::<SocketAddr>(),
        )
        .await
    }

    pub(crate) async fn bind(address: SocketAddr, router: Router) -> Result<Self> {
        let refused = |error| {
            Error::configuration(format!(
                "cannot listen on `{address}` ({error}): choose another address"
            ))
        };
        let listener = TcpListener::bind(address).await.map_err(refused)?;
        let link = format!("http://{}/", listener.local_addr().map_err(refused)?);
        Ok(Self {
            listener,
            router,
            link,
        })
    }

    /// The link remains in the terminal's and the browser's history, so it is valid only once.
    pub(crate) async fn with_link(
        address: SocketAddr,
        actor: Actor,
        router: impl FnOnce(Access) -> Router,
    ) -> Result<Self> {
        if !address.ip().is_loopback() {
            return Err(Error::configuration(format!(
                "`{address}` is reachable from other machines: configure authentication (`--basic` or `--token`), \
                 or listen on `127.0.0.1`"
            )));
        }
        let (ticket, session) = (secret()?, secret()?);
        // Browsers send a cookie to every port of a host. With a path that nobody guesses, no other server gets it.
        let base = format!("/{}", &secret()?[..12]);
        let link = format!("sign-in?{ticket}");
        // The session's cookie is not sent to the link, so another one recognizes the browser that has used it.
        let receipt = secret()?;
        let cookies = [
            format!("relaybus-session={session}; Path={base}"),
            format!("relaybus-receipt={receipt}; Path=/sign-in"),
        ];
        let cookies = cookies.map(|cookie| (SET_COOKIE, cookie + "; HttpOnly; SameSite=Lax"));
        let (home, is_used) = (Redirect::to(&base), Arc::new(AtomicBool::new(false)));
        let sign_in = get(move |request: Parts| async move {
            if is_secret(request.uri.query().unwrap_or_default(), &ticket) {
                if !is_used.swap(true, Ordering::Relaxed) {
                    return (AppendHeaders(cookies), home).into_response();
                }
                if cookie(&request, "relaybus-receipt").is_some_and(|one| is_secret(one, &receipt))
                {
                    return home.into_response();
                }
            }
            let advice = "This sign-in link is invalid or was already used: restart the dashboard to get a new link.";
            (StatusCode::UNAUTHORIZED, advice).into_response()
        });
        let access = Access::by(move |request| {
            is_secret(cookie(request, "relaybus-session")?, &session).then(|| actor.clone())
        });
        let router = Router::new()
            .route("/sign-in", sign_in.layer(from_fn(guard::finish)))
            .route(&format!("{base}/"), get(Redirect::to(&base)))
            .nest(&base, router(access))
            .fallback((
                StatusCode::UNAUTHORIZED,
                "Open the sign-in link that was printed when the dashboard started.",
            ));
        let mut server = Self::bind(address, router).await?;
        server.link += &link;
        Ok(server)
    }
}

impl std::fmt::Debug for Server {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Server")
            .field("listener", &self.listener)
            .finish_non_exhaustive()
    }
}

fn secret() -> Result<String> {
    let mut bytes = [0; 24];
    getrandom::fill(&mut bytes).map_err(|error| {
        Error::configuration(format!(
            "cannot get random numbers from the operating system ({error}): use password authentication instead"
        ))
    })?;
    Ok(BASE64_URL_SAFE_NO_PAD.encode(bytes))
}
