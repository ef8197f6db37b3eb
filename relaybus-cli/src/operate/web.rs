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
        (Some(Some((name, password))), _) => Some(Access::basic(name, password)),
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
