//! The state that all requests to one dashboard share: its settings and the cached overview.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use relaybus::RelayBus;
use relaybus::admin::{Admin, Level, Overview};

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
    has_timers: Arc<AtomicBool>,
}

impl Site {
    pub(crate) fn new(settings: Settings, access: Access) -> Self {
        Self {
            settings,
            access,
            overview: Arc::default(),
            has_timers: Arc::default(),
        }
    }

    pub(crate) async fn overview(&self) -> Reading<Overview> {
        // Everybody gets it, so it has nothing that the lowest level may not see.
        let admin = self.settings.admin.clone().at_most(Level::Look);
        let has_timers: Arc<AtomicBool> = self.has_timers.clone();
        let read = async move {
            match admin.overview().await {
                // Where tables are missing, this error says how to make them.
                Err(error) => Err(admin.verify().await.err().unwrap_or(error)),
                Ok(overview) => {
                    // Only the menu depends on this query, so its failure must not hide the overview.
                    if let Ok(page) = admin.timers(None, 1).await {
                        has_timers.store(!page.items.is_empty(), Ordering::Relaxed);
                    }
                    Ok(overview)
                }
            }
        };
        self.overview.read(read).await
    }

    /// Whether a timer was pending when the overview was last read.
    pub(crate) fn has_timers(&self) -> bool {
        self.has_timers.load(Ordering::Relaxed)
    }

    pub(crate) fn has_changed(&self) {
        self.overview.outdate();
    }
}
