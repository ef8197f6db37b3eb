//! `relaybus web`: runs the dashboard as a standalone server.

use relaybus::Error;
use relaybus_web::{Access, Dashboard};

use super::actions::actor;
use super::arguments::{Options, Web};
use super::output::Output;
use super::store;
use super::text::Text;
use crate::outcome::Failure;

/// Starts even if the store is unavailable. The pages then show the error.
pub(super) async fn serve(web: Web, options: &Options, out: &Output) -> Result<(), Failure> {
    let admin = store::capped(store::unverified(options).await?, web.read_only);
    let mut dashboard = Dashboard::new(admin).hosts(web.host);
    if let Some(address) = web.trace_link {
        dashboard = dashboard.trace_link(address);
    }
    let has_base_path: bool = web.base_path.is_some();
    if let Some(prefix) = web.base_path {
        dashboard = dashboard.base_path(prefix);
    }
    let access = match (
        web.basic.as_ref().map(|both| both.split_once(':')),
        web.token.as_deref(),
    ) {
        (Some(None | Some((_, ""))), _) | (_, Some("")) => {
            return Err(Error::configuration(
                "the password or token is missing: pass `--basic name:password` or `--token token`",
            )
            .into());
        }
        (None, None) if has_base_path => {
            return Err("the sign-in link does not work behind a proxy: pass `--basic` or `--token` with `--base-path`".into());
        }
        (Some(Some((name, password))), token) => Some(
            token
                .map(Access::bearer)
                .into_iter()
                .fold(Access::basic(name, password), Access::or),
        ),
        (None, token) => token.map(Access::bearer),
    };
    let server = match access {
        Some(access) => dashboard.access(access).listen(web.listen).await?,
        None => dashboard.listen_locally(web.listen, actor()).await?,
    };
    let link = server.link();
    out.show(
        &serde_json::json!({ "link": link }),
        Text::of(format!("Serving the dashboard (Ctrl-C to stop): {link}")),
    )?;
    Ok(server.run().await?)
}
