//! The data of one refresh of `relaybus top`: the problems, the current tab's table, and the actions for each row.

use relaybus::Result;
use relaybus::admin::{
    Action, Admin, DeadLetters, Deliveries, Delivery, DeliveryId, ErrorKind, HeldKey, Overview,
    PauseTarget, Retries,
};

use crate::operate::suggestions;
use crate::operate::tables::Tables;
use crate::operate::text::Text;
use crate::operate::views;

const ROWS: usize = 50;

#[derive(Clone, Copy)]
pub(super) enum Tab {
    Handlers,
    Deliveries,
    Dead,
    Keys,
    Workers,
}

pub(super) struct Reading {
    pub(super) overview: Overview,
    list: List,
}

enum List {
    Handlers,
    Deliveries(Vec<Delivery>),
    Dead(Vec<ErrorKind>),
    Keys(Vec<HeldKey>),
    Workers,
}

/// A row that the user can select.
pub(super) struct Row {
    /// Identifies the row across refreshes, so that the selection follows it when it moves.
    pub(super) name: String,
    pub(super) detail: Detail,
    pub(super) actions: Vec<Action>,
}

pub(super) enum Detail {
    Delivery(DeliveryId),
    Text(Text),
}

impl Reading {
    pub(super) async fn of(admin: &Admin, tab: Tab) -> Result<Self> {
        let overview = admin.overview().await?;
        let list = match tab {
            Tab::Handlers => List::Handlers,
            Tab::Deliveries => {
                List::Deliveries(admin.deliveries(&Deliveries::default(), ROWS).await?.items)
            }
            Tab::Dead => List::Dead(admin.errors_in(&overview, None, 0..ROWS).await?.kinds),
            Tab::Keys => List::Keys(admin.held_keys(None, None, ROWS).await?.items),
            Tab::Workers => List::Workers,
        };
        Ok(Self { overview, list })
    }

    pub(super) fn table(&self, width: usize) -> Text {
        let tables = Tables {
            now: self.overview.read_at,
            width,
        };
        match &self.list {
            List::Handlers => tables.handlers(&self.overview.handlers, &self.overview.figures),
            List::Deliveries(deliveries) => tables.deliveries(deliveries),
            List::Dead(kinds) => tables.kinds(kinds),
            List::Keys(keys) => tables.keys(keys),
            List::Workers => tables.workers(&self.overview.workers),
        }
    }

    /// Returns the selectable rows: first the problems, and then the rows of the table.
    pub(super) fn rows(&self) -> Vec<Row> {
        let (overview, now) = (&self.overview, self.overview.read_at);
        let needs = overview.needs.iter().map(|need| {
            let mut text = Text::of(&need.headline);
            text.line(suggestions::in_prose(&need.detail))
                .line("")
                .line(suggestions::command(&need.command));
            Row {
                name: need.command.clone(),
                detail: need
                    .delivery
                    .clone()
                    .map_or(Detail::Text(text), Detail::Delivery),
                actions: Vec::from_iter(need.safe_remedy().cloned()),
            }
        });
        let mut rows: Vec<_> = needs.collect();
        match &self.list {
            List::Handlers => rows.extend(overview.handlers.iter().map(|view| Row {
                name: view.queue.handler.to_string(),
                detail: Detail::Text(views::handler(view, overview.read_at)),
                actions: vec![
                    self.toggle(PauseTarget {
                        handler: view.queue.handler.clone(),
                        key: None,
                    }),
                    Action::requeue(DeadLetters::of(view.queue.handler.clone()).until(now)),
                    Action::run_retries(Retries::of(view.queue.handler.clone())),
                    Action::give_up_retries(Retries::of(view.queue.handler.clone())),
                ],
            })),
            List::Deliveries(deliveries) => {
                rows.extend(deliveries.iter().map(|one| self.row_of(one)))
            }
            List::Keys(keys) => rows.extend(keys.iter().map(|held| {
                // In this list, the operator gives up in order to unblock the key.
                let mut row: Row = self.row_of(&held.first);
                row.actions = row.actions.into_iter().map(Action::release).collect();
                row
            })),
            List::Dead(kinds) => rows.extend(kinds.iter().map(|kind| Row {
                name: format!("{}#{}", kind.handler, kind.id),
                detail: Detail::Delivery(kind.newest.id.clone()),
                actions: vec![Action::requeue(
                        DeadLetters::of(kind.handler.clone())
                            .error(kind.id)
                            .until(now),
                    )],
            })),
            List::Workers => rows.extend(overview.workers.iter().map(|worker| {
                Row {
                    name: worker.id.clone(),
                    detail: Detail::Text(
                        Tables {
                            now,
                            width: usize::MAX,
                        }
                        .sessions(std::slice::from_ref(worker)),
                    ),
                    actions: Vec::new(),
                }
            })),
        }
        rows
    }

    fn row_of(&self, Delivery { id, key, .. }: &Delivery) -> Row {
        Row {
            name: id.to_string(),
            detail: Detail::Delivery(id.clone()),
            actions: vec![
                Action::RunNow {
                    delivery: id.clone(),
                },
                Action::give_up(id.clone()),
                self.toggle(PauseTarget {
                    handler: id.handler().clone(),
                    key: key.clone(),
                }),
            ],
        }
    }

    fn toggle(&self, target: PauseTarget) -> Action {
        let mut pauses = self.overview.handlers.iter().flat_map(|view| &view.pauses);
        if pauses.any(|pause| pause.target == target) {
            Action::Resume(target)
        } else {
            Action::Pause(target)
        }
    }
}
