//! One reading of everything: what `relaybus status` and the dashboard's first page show.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use futures_util::future::try_join4;
use serde::Serialize;

use super::errors::ErrorKinds;
use super::figures::Figures;
use super::handle::{Admin, answers};
use super::handlers::{HandlerView, Scene};
use super::needs::Need;
use super::workers::{Worker, WorkerState};
use crate::clock::Timestamp;
use crate::error::Result;
use crate::handler_id::HandlerId;
use crate::reports::HOUR;
use crate::store::operate::{Count, DeadGroup, Queue};

/// How a store and its workers are.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Overview {
    /// When it was read, by the store's clock.
    pub read_at: Timestamp,
    /// Which store it is: `PostgreSQL, schema app`.
    pub store: String,
    /// The services of the living workers.
    pub services: BTreeSet<String>,
    /// Their versions.
    pub versions: BTreeSet<String>,
    /// What wants a person, the worst first.
    pub needs: Vec<Need>,
    /// All handlers together.
    pub totals: Totals,
    /// The handlers, those with trouble first.
    pub handlers: Vec<HandlerView>,
    /// As [`Admin::workers`].
    pub workers: Vec<Worker>,
    /// The last hour. It is not serialized with the rest, being many times as long.
    #[serde(skip)]
    pub figures: Figures,
    #[serde(skip)]
    dead_groups: Vec<DeadGroup>,
}

/// The figures of all handlers together.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Totals {
    /// Deliveries handled in the last minute.
    pub per_minute: u64,
    /// Due and waiting.
    pub waiting: Count,
    /// Not due yet.
    pub later: Count,
    /// Dead letters.
    pub dead: Count,
    /// Since when the oldest of the waiting is due.
    pub oldest_due_at: Option<Timestamp>,
    /// Slots that handlers took at the workers' last reports. Routes have slots of their own.
    pub running: u64,
    /// Slots that there are for handlers.
    pub slots: u64,
    /// Living workers.
    pub workers: usize,
}

impl Admin {
    /// Reads how everything is. It costs a few bounded questions for each handler with trouble.
    ///
    /// # Errors
    /// The store's.
    ///
    /// # Cancel safety
    /// Reads only.
    pub async fn overview(&self) -> Result<Overview> {
        let (scene, handlers) = self.scene().await?;
        let with_dead = handlers.iter().filter(|view| !view.queue.dead.is_zero());
        let glances = with_dead.map(|view| self.glance(Some(&view.queue.handler)));
        let dead_groups = answers(glances.collect()).await?.concat();
        let needs = self.needs_in(&scene, &handlers, &dead_groups).await?;
        let alive = scene
            .workers
            .iter()
            .filter(|worker| worker.state == WorkerState::Alive);
        let reports = alive.clone().filter_map(|worker| worker.report.as_ref());
        let queues = handlers.iter().map(|handler| &handler.queue);
        Ok(Overview {
            read_at: scene.now,
            store: self.store()?.description(),
            services: reports
                .clone()
                .map(|report| report.service.clone())
                .collect(),
            versions: reports
                .clone()
                .filter_map(|report| report.version.clone())
                .collect(),
            needs,
            totals: Totals {
                per_minute: handlers.iter().map(|handler| handler.per_minute).sum(),
                waiting: queues.clone().map(|queue| queue.waiting).sum(),
                later: queues.clone().map(|queue| queue.later).sum(),
                dead: queues.clone().map(|queue| queue.dead).sum(),
                oldest_due_at: queues.filter_map(|queue| queue.oldest_due_at).min(),
                running: reports.clone().map(|report| report.running).sum(),
                slots: reports.map(|report| report.slots).sum(),
                workers: alive.count(),
            },
            handlers,
            workers: scene.workers,
            figures: scene.figures,
            dead_groups,
        })
    }

    /// As [`Admin::errors`], of the kinds that an overview has found: they are not looked for again.
    ///
    /// # Errors
    /// The store's.
    ///
    /// # Cancel safety
    /// Reads only.
    pub async fn errors_in(
        &self,
        overview: &Overview,
        handler: Option<&HandlerId>,
        places: Range<usize>,
    ) -> Result<ErrorKinds> {
        let groups = overview.dead_groups.iter();
        let asked = groups.filter(|group| handler.is_none_or(|id| group.handler == *id));
        self.errors_among(asked.cloned().collect(), places).await
    }

    /// What wants a person, the worst first, each with its remedy.
    ///
    /// # Errors
    /// The store's.
    ///
    /// # Cancel safety
    /// Reads only.
    pub async fn needs(&self) -> Result<Vec<Need>> {
        Ok(self.overview().await?.needs)
    }

    /// The handlers, those with trouble first.
    ///
    /// # Errors
    /// The store's.
    ///
    /// # Cancel safety
    /// Reads only.
    pub async fn handlers(&self) -> Result<Vec<HandlerView>> {
        Ok(self.scene().await?.1)
    }

    async fn scene(&self) -> Result<(Scene, Vec<HandlerView>)> {
        let now = self.now().await?;
        let (counted, workers, pauses, figures) = try_join4(
            self.store()?.queues(self.counting, now),
            self.workers_at(now),
            self.pauses(),
            self.figures_at(HOUR, now),
        )
        .await?;
        let scene = Scene {
            now,
            workers,
            pauses,
            figures,
        };
        let handlers = self.handlers_in(&scene, counted).await?;
        Ok((scene, handlers))
    }

    async fn handlers_in(&self, scene: &Scene, counted: Vec<Queue>) -> Result<Vec<HandlerView>> {
        let queues: BTreeMap<_, _> = scene
            .workers
            .iter()
            .flat_map(Worker::handlers)
            .chain(scene.pauses.iter().map(|pause| &pause.target.handler))
            .map(|handler| Queue::new(handler.clone()))
            .chain(counted)
            .map(|queue| (queue.handler.clone(), queue))
            .collect();
        let views = queues.into_iter().map(|(handler, queue)| async move {
            let mut held_keys = Vec::new();
            if !queue.waiting.is_zero() {
                held_keys = self.worst_keys(&handler).await?;
            }
            Ok(scene.view_of(queue, held_keys))
        });
        let mut views = answers(views.collect()).await?;
        views.sort_by_key(|view| (view.state, Reverse(view.queue.dead.number())));
        Ok(views)
    }
}
