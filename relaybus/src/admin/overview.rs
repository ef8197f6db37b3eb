//! The overview that `relaybus status` and the dashboard's first page show.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use futures_util::future::try_join5;
use serde::{Serialize, Serializer};

use super::errors::ErrorKinds;
use super::figures::Figures;
use super::handle::{Admin, answers};
use super::handlers::{HandlerState, HandlerView, RetryCounts, Scene};
use super::problems::Need;
use super::retention::RetentionRecord;
use super::words::counted;
use super::workers::{Worker, WorkerState, live_reports};
use crate::clock::Timestamp;
use crate::error::Result;
use crate::event::HandlerId;
use crate::reports::RecurringSchedule;
use crate::reports::{HOUR, MINUTE};
use crate::store::operate::{Count, DeadGroup, Queue};

/// The overall status of a store, its handlers and its workers.
#[doc(alias = "status")]
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Overview {
    /// When the overview was read, according to [`Admin::now`].
    pub read_at: Timestamp,
    /// A description of the store, such as `PostgreSQL, schema app`.
    pub store: String,
    /// The service names of the live workers.
    pub services: BTreeSet<String>,
    /// The service versions of the live workers. The set sorts them as text. The JSON compares their numbers, so that `0.9` precedes `0.10`.
    #[serde(serialize_with = "serialize_versions")]
    pub versions: BTreeSet<String>,
    /// The problems that need attention, causes first. A consequence of another problem is left out.
    pub needs: Vec<Need>,
    /// The totals over all handlers.
    pub totals: Totals,
    /// The status of each handler. Handlers with problems come first.
    pub handlers: Vec<HandlerView>,
    /// The workers, as returned by [`Admin::workers`].
    pub workers: Vec<Worker>,
    /// The schedules, as returned by [`Admin::recurring`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub recurring: Vec<RecurringSchedule>,
    /// The retention settings that buses have recorded.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub retention: Vec<RetentionRecord>,
    /// The metrics for the last hour. This field is not serialized, because it is many times larger than the
    /// rest of the overview.
    #[serde(skip)]
    pub figures: Figures,
    #[serde(skip)]
    dead_groups: Vec<DeadGroup>,
}

impl Overview {
    /// Returns the sentence to show when there are no problems, without a final full stop. It mentions any retries.
    #[must_use]
    pub fn all_clear(&self) -> String {
        if self.totals.retrying.is_zero() {
            return "Nothing needs attention".to_owned();
        }
        let retries: String = counted(self.totals.retrying, "delivery is", "deliveries are");
        format!("Nothing needs attention yet, but {retries} waiting for a retry")
    }
}

fn serialize_versions<S: Serializer>(all: &BTreeSet<String>, to: S) -> Result<S::Ok, S::Error> {
    to.collect_seq(in_version_order(all))
}

/// Sorts versions for display. A longer run of digits is a larger number.
pub fn in_version_order(versions: &BTreeSet<String>) -> Vec<&str> {
    let mut sorted = Vec::from_iter(versions.iter().map(String::as_str));
    sorted.sort_by_cached_key(|&version| {
        let parts = (version.as_bytes()).chunk_by(|a, b| a.is_ascii_digit() && b.is_ascii_digit());
        Vec::from_iter(parts.map(|part| (!part[0].is_ascii_digit(), part.len(), part)))
    });
    sorted
}

/// The backlog, throughput and capacity of all handlers combined.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Totals {
    /// The number of deliveries handled in the last minute.
    pub per_minute: u64,
    /// The number of pending deliveries that are due.
    pub waiting: Count,
    /// The number of pending deliveries that are not due yet.
    pub later: Count,
    /// How many of the deliveries that are not due yet have failed and wait for a retry.
    pub retrying: Count,
    /// The number of dead letters.
    pub dead: Count,
    /// When the oldest waiting delivery became due.
    pub oldest_due_at: Option<Timestamp>,
    /// How many deliveries the handlers were processing concurrently, summed over the latest status report of each
    /// worker. Sends to brokers and handlers with global limits are not included.
    pub running: u64,
    /// How many deliveries the handlers can process at once, summed over all live workers.
    pub slots: u64,
    /// The number of live workers.
    pub workers: usize,
}

impl Admin {
    /// Returns the overall status of the store, its handlers and its workers. For each handler that has a problem,
    /// this method runs a few extra queries, each of which reads a bounded number of rows.
    ///
    /// # Errors
    /// Returns the store's error if a query fails.
    ///
    /// # Cancel safety
    /// This method only reads from the store, so it is safe to cancel.
    #[doc(alias = "status")]
    pub async fn overview(&self) -> Result<Overview> {
        let now: Timestamp = self.now().await?;
        let (scene, mut handlers) = match self.scene(now).await {
            Ok(read) => read,
            Err(error) => return Err(self.with_blocking_lock(error, now).await),
        };
        let with_dead = handlers
            .iter_mut()
            .filter(|view| !view.queue.dead.is_zero());
        let groups = with_dead.map(|view| self.dead_groups_of(&mut view.queue, now));
        let dead_groups = answers(groups.collect()).await?.concat();
        let needs = self.needs_in(&scene, &handlers, &dead_groups).await?;
        let recurring: Vec<RecurringSchedule> = self.recurring_at(scene.now).await?;
        let retention = self.retention_of(&scene.workers).await?;
        let is_alive = |worker: &&Worker| worker.state == WorkerState::Alive;
        let reports = live_reports(&scene.workers).into_iter();
        let queues = handlers.iter().map(|handler| &handler.queue);
        Ok(Overview {
            read_at: scene.now,
            store: self.store().description(),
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
                retrying: handlers.iter().map(|handler| handler.retrying).sum(),
                dead: queues.clone().map(|queue| queue.dead).sum(),
                oldest_due_at: queues.filter_map(|queue| queue.oldest_due_at).min(),
                running: reports.clone().map(|report| report.running).sum(),
                slots: reports.map(|report| report.slots).sum(),
                workers: scene.workers.iter().filter(is_alive).count(),
            },
            handlers,
            workers: scene.workers,
            recurring,
            retention,
            figures: scene.figures,
            dead_groups,
        })
    }

    /// Summarizes the dead-letter queue by kind of error, like [`Admin::errors`], but reuses the error groups that
    /// were already read for `overview` instead of querying for them again.
    ///
    /// # Errors
    /// Returns the store's error if a query fails.
    ///
    /// # Cancel safety
    /// This method only reads from the store, so it is safe to cancel.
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

    /// Returns the problems that need an operator's attention, each with a suggested fix. Causes come first, and
    /// their consequences are left out.
    ///
    /// # Errors
    /// Returns the store's error if a query fails.
    ///
    /// # Cancel safety
    /// This method only reads from the store, so it is safe to cancel.
    #[doc(alias("problems", "alerts"))]
    pub async fn needs(&self) -> Result<Vec<Need>> {
        Ok(self.overview().await?.needs)
    }

    /// Returns the status of each handler. Handlers with problems come first.
    ///
    /// # Errors
    /// Returns the store's error if a query fails.
    ///
    /// # Cancel safety
    /// This method only reads from the store, so it is safe to cancel.
    pub async fn handlers(&self) -> Result<Vec<HandlerView>> {
        Ok(self.scene(self.now().await?).await?.1)
    }

    async fn scene(&self, now: Timestamp) -> Result<(Scene, Vec<HandlerView>)> {
        let (queues, workers, pauses, rate_limits, figures) = try_join5(
            self.store().queues(self.counting, now),
            self.workers_at(now),
            self.pauses(),
            self.rate_limits_at(now),
            self.figures_at(HOUR, now),
        )
        .await?;
        let scene = Scene {
            now,
            workers,
            pauses,
            rate_limits,
            figures,
        };
        let handlers = self.handlers_in(&scene, queues).await?;
        Ok((scene, handlers))
    }

    /// Also adds the dead letters that have arrived since `queue` was counted, so that it agrees with its groups.
    async fn dead_groups_of(&self, queue: &mut Queue, now: Timestamp) -> Result<Vec<DeadGroup>> {
        let groups: Vec<DeadGroup> = self.dead_groups(Some(&queue.handler), now).await?;
        let grouped: Count = groups.iter().map(|group| group.count).sum();
        if let (Count::Exact(dead), Count::Exact(grouped)) = (&mut queue.dead, grouped) {
            *dead = grouped.max(*dead);
        }
        Ok(groups)
    }

    async fn retry_counts(&self, queue: &Queue, now: Timestamp) -> Result<RetryCounts> {
        let (store, mut counts) = (self.store(), RetryCounts::default());
        if !queue.later.is_zero() {
            counts.all = store
                .count_retries(&queue.handler, now, self.counting)
                .await?;
        }
        if !counts.all.is_zero() {
            counts.distant = store
                .count_retries(&queue.handler, now.after(MINUTE), self.counting)
                .await?
                .number();
        }
        Ok(counts)
    }

    async fn handlers_in(&self, scene: &Scene, counted: Vec<Queue>) -> Result<Vec<HandlerView>> {
        let queues: BTreeMap<_, _> = scene
            .workers
            .iter()
            .flat_map(Worker::handlers)
            .chain(scene.pauses.iter().map(|pause| &pause.target.handler))
            .chain(scene.rate_limits.iter().map(|limit| &limit.handler))
            .map(|handler| Queue::new(handler.clone()))
            .chain(counted)
            .map(|queue| (queue.handler.clone(), queue))
            .collect();
        let views = queues.into_values().map(|queue| async move {
            let held_keys = self.worst_keys(&queue, scene.now).await?;
            let retries: RetryCounts = self.retry_counts(&queue, scene.now).await?;
            let mut view: HandlerView = scene.view_of(queue, retries, held_keys);
            if self.is_partly_behind(&view, scene).await? {
                view.state = HandlerState::Behind;
            }
            Ok(view)
        });
        let mut views = answers(views.collect()).await?;
        views.sort_by_key(|view| {
            let is_running = view.state == HandlerState::Running;
            (is_running, view.state, Reverse(view.queue.dead.number()))
        });
        Ok(views)
    }
}
