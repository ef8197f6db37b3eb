//! The dashboard as a server of its own, and the link that signs in once.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::Router;
use axum::extract::RawQuery;
use axum::http::StatusCode;
use axum::http::header::SET_COOKIE;
use axum::middleware::from_fn;
use axum::response::Redirect;
use axum::routing::get;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use relaybus::admin::Actor;
use relaybus::{Error, Result};
use tokio::net::TcpListener;

use crate::access::{Access, cookie, is_secret};
use crate::guard;

/// A dashboard that listens, and answers once it is [run](Server::run).
#[must_use]
pub struct Server {
    listener: TcpListener,
    router: Router,
    link: String,
}

impl Server {
    /// What to open in a browser.
    #[must_use]
    pub fn link(&self) -> &str {
        &self.link
    }

    /// Answers until the future is dropped.
    ///
    /// # Errors
    /// Those of the listener.
    ///
    /// # Cancel safety
    /// Requests and actions that have begun go on.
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
                "nobody can listen on `{address}` ({error}): choose another address"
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

    /// The link stays in a terminal's and a browser's history, so it is worth nothing after its first use.
    pub(crate) async fn with_link(
        address: SocketAddr,
        actor: Actor,
        router: impl FnOnce(Access) -> Router,
    ) -> Result<Self> {
        if !address.ip().is_loopback() {
            return Err(Error::configuration(format!(
                "others can reach `{address}`: say who may enter (`--basic`, `--token`), or listen on `127.0.0.1`"
            )));
        }
        let (ticket, session) = (secret()?, secret()?);
        // Browsers send a cookie to every port of a host. With a path that nobody guesses, no other server gets it.
        let base = format!("/{}", &secret()?[..12]);
        let link = format!("sign-in?{ticket}");
        let signed_in = (
            [(
                SET_COOKIE,
                format!("relaybus-session={session}; Path={base}; HttpOnly; SameSite=Lax"),
            )],
            Redirect::to(&base),
        );
        let is_used = Arc::new(AtomicBool::new(false));
        let sign_in = get(move |RawQuery(given): RawQuery| async move {
            if is_secret(&given.unwrap_or_default(), &ticket)
                && !is_used.swap(true, Ordering::Relaxed)
            {
                return Ok(signed_in);
            }
            Err((
                StatusCode::UNAUTHORIZED,
                "This link signs in once: start the dashboard again for a new one.",
            ))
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
                "Open the link that was printed when the dashboard started.",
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
            "the system gives no random numbers ({error}): sign in with a password"
        ))
    })?;
    Ok(BASE64_URL_SAFE_NO_PAD.encode(bytes))
}
