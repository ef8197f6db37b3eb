//! The state that all requests to one dashboard share: its settings and the cached overview.

use std::collections::BTreeSet;
use std::sync::Arc;

use relaybus::RelayBus;
use relaybus::admin::{Admin, HandlerId, Level, Overview};
use tokio::sync::watch;

use crate::access::Access;
use crate::reading::{Reading, Shared};

/// Kinds of errors on a page.
pub(crate) const KINDS: usize = 10;

#[derive(Debug)]
pub(crate) struct Settings {
    pub(crate) admin: Admin,
    pub(crate) hosts: Vec<String>,
    /// The path prefix that a proxy removes, without a final slash.
    pub(crate) base_path: Option<String>,
    pub(crate) trace_link: Option<String>,
    pub(crate) environment: Option<String>,
    pub(crate) bus: Option<RelayBus>,
    /// Whether users sign in with a link, which a restart replaces.
    pub(crate) has_sign_in_link: bool,
}

pub(crate) struct Site {
    pub(crate) settings: Settings,
    pub(crate) access: Access,
    overview: Arc<Shared<Overview>>,
    pub(crate) extras: watch::Sender<Extras>,
}

/// What every page needs apart from the overview. Both are read together.
#[derive(Default)]
pub(crate) struct Extras {
    pub(crate) has_timers: bool,
    /// The subscribed handlers that the overview lacks, because they have neither a worker nor a delivery.
    pub(crate) idle_handlers: BTreeSet<HandlerId>,
}

impl Site {
    pub(crate) fn new(settings: Settings, access: Access) -> Self {
        Self {
            settings,
            access,
            overview: Arc::default(),
            extras: watch::Sender::default(),
        }
    }

    pub(crate) async fn overview(&self) -> Reading<Overview> {
        // Everybody gets it, so it has nothing that the lowest level may not see.
        let admin = self.settings.admin.clone().at_most(Level::Look);
        let extras: watch::Sender<Extras> = self.extras.clone();
        let read = async move {
            match admin.overview().await {
                // Where tables are missing, this error says how to make them.
                Err(error) => Err(admin.verify().await.err().unwrap_or(error)),
                Ok(overview) => {
                    // A failure of these queries must not hide the overview.
                    let timers = admin.timers(None, 1).await;
                    let subscribed = admin.subscriptions().await.into_iter().flatten();
                    let is_idle = |id: &_| overview.handlers.iter().all(|v| v.queue.handler != *id);
                    extras.send_replace(Extras {
                        has_timers: timers.is_ok_and(|page| !page.items.is_empty()),
                        idle_handlers: subscribed.map(|one| one.handler).filter(is_idle).collect(),
                    });
                    Ok(overview)
                }
            }
        };
        self.overview.read(read).await
    }

    pub(crate) fn has_changed(&self) {
        self.overview.outdate();
    }
}
