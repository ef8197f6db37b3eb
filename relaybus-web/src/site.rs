//! What all requests to one dashboard share: its settings, and its readings.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use relaybus::RelayBus;
use relaybus::admin::{Admin, ErrorKinds, HandlerId, HandlerView, Level, Overview};
use relaybus::clock::Timestamp;

use crate::access::Access;
use crate::reading::{Reading, Shared};

/// Kinds of errors on a page.
pub(crate) const KINDS: usize = 10;

#[derive(Debug)]
pub(crate) struct Settings {
    pub(crate) admin: Admin,
    pub(crate) hosts: Vec<String>,
    pub(crate) trace_link: Option<String>,
    pub(crate) environment: Option<String>,
    pub(crate) bus: Option<RelayBus>,
}

pub(crate) struct Site {
    pub(crate) settings: Settings,
    pub(crate) access: Access,
    overview: Arc<Shared<Overview>>,
    kinds: Mutex<Kinds>,
}

/// Of each handler and of all; for those who may read errors, and for the others.
type Kinds = BTreeMap<(Option<HandlerId>, Level), Arc<Shared<(Timestamp, ErrorKinds)>>>;

impl Site {
    pub(crate) fn new(settings: Settings, access: Access) -> Self {
        Self {
            settings,
            access,
            overview: Arc::default(),
            kinds: Mutex::default(),
        }
    }

    pub(crate) async fn overview(&self) -> Reading<Overview> {
        // Everybody gets it, so it has nothing that the lowest level may not see.
        let admin = self.settings.admin.clone().at_most(Level::Look);
        let read = async move {
            match admin.overview().await {
                // Where tables are missing, this error says how to make them.
                Err(error) => Err(admin.verify().await.err().unwrap_or(error)),
                read => read,
            }
        };
        self.overview.read(read).await
    }

    /// The first page of the kinds of errors, and its time. It takes a handler that exists, so that no
    /// visitor can fill the memory with names.
    pub(crate) async fn kinds(
        &self,
        of: Option<&HandlerView>,
        level: Level,
    ) -> Reading<(Timestamp, ErrorKinds)> {
        let admin = self.settings.admin.clone().at_most(level.min(Level::Read));
        let handler = of.map(|view| view.queue.handler.clone());
        let key = (handler.clone(), admin.level());
        let shared = self.all_kinds().entry(key).or_default().clone();
        shared
            .read(async move {
                Ok((
                    admin.now().await?,
                    admin.errors(handler.as_ref(), 0..KINDS).await?,
                ))
            })
            .await
    }

    pub(crate) fn has_changed(&self) {
        self.overview.outdate();
        self.all_kinds().clear();
    }

    fn all_kinds(&self) -> MutexGuard<'_, Kinds> {
        self.kinds.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
