//! What all requests to one dashboard share: its settings, and its readings.

use std::sync::Arc;

use relaybus::RelayBus;
use relaybus::admin::{Admin, ErrorKinds, Level, Overview};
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
    kinds: Arc<Shared<(Timestamp, ErrorKinds)>>,
}

impl Site {
    pub(crate) fn new(settings: Settings, access: Access) -> Self {
        Self {
            settings,
            access,
            overview: Arc::default(),
            kinds: Arc::default(),
        }
    }

    pub(crate) async fn overview(&self) -> Reading<Overview> {
        let admin = self.for_everybody();
        let read = async move {
            match admin.overview().await {
                // Where tables are missing, this error says how to make them.
                Err(error) => Err(admin.verify().await.err().unwrap_or(error)),
                read => read,
            }
        };
        self.overview.read(read).await
    }

    /// The first page of all kinds of errors, and its time.
    pub(crate) async fn kinds(&self) -> Reading<(Timestamp, ErrorKinds)> {
        let admin = self.for_everybody();
        self.kinds
            .read(async move { Ok((admin.now().await?, admin.errors(None, 0..KINDS).await?)) })
            .await
    }

    pub(crate) fn has_changed(&self) {
        self.overview.outdate();
        self.kinds.outdate();
    }

    /// What is shared has nothing that the lowest level may not see.
    fn for_everybody(&self) -> Admin {
        self.settings.admin.clone().at_most(Level::Look)
    }
}
