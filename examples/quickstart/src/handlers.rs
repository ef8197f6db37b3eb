//! The handlers: async functions with `#[consumer]`, which `discover_handlers` finds.
//!
//! 1. `activity.*` counts every event in a projection. It is transactional: what it writes
//!    commits together with the completion of its delivery, so it takes effect exactly once,
//!    whatever happens.
//! 2. `announce` posts pushes to a chat room. The room sometimes does not respond, so the delivery is
//!    retried. It is not transactional: after a crash it may announce a push twice.
//! 3. `archive` stores the other webhooks. It rejects large ones with a non-retryable error, so those go to
//!    the dead-letter queue.
//!
//! Each handler writes a row to the `order_log` table, which the final check reads.

use relaybus::{
    AnyTransaction, BoxError, Envelope, Error, Event, HandlerContext, RelayBus, Result, State,
    consumer,
};

use crate::events::{
    Forked, IssueCommented, IssueOpened, Other, PullRequestOpened, Pushed, ReleasePublished,
    Starred,
};
use crate::tables::Ledger;

// These handlers must work on every store, so they take `AnyTransaction` and leave the SQL to `Ledger`. A service that
// uses only SQLite would take `tx: &mut SqliteConnection` and run its SQL directly.

#[consumer(Pushed, id = "activity.push", transactional)]
async fn push(event: &Pushed, ledger: Ledger, tx: &mut AnyTransaction) -> Result {
    let Pushed {
        pusher,
        commits,
        branch,
        ..
    } = event;
    let note = format!(
        "{} pushed {} commits to {branch}",
        pusher.name,
        commits.len()
    );
    ledger.count(tx, Pushed::TYPE.as_str(), note).await
}

#[consumer(IssueOpened, id = "activity.issue", transactional)]
async fn issue(event: &IssueOpened, ledger: Ledger, tx: &mut AnyTransaction) -> Result {
    let IssueOpened { issue, sender, .. } = event;
    let note = format!(
        "{} opened issue {}: {}",
        sender.login, issue.number, issue.title
    );
    ledger.count(tx, IssueOpened::TYPE.as_str(), note).await
}

#[consumer(IssueCommented, id = "activity.comment", transactional)]
async fn comment(event: &IssueCommented, ledger: Ledger, tx: &mut AnyTransaction) -> Result {
    let note = format!(
        "{} commented on issue {}",
        event.comment.user.login, event.issue.number
    );
    ledger.count(tx, IssueCommented::TYPE.as_str(), note).await
}

#[consumer(PullRequestOpened, id = "activity.pull_request", transactional)]
async fn pull_request(
    event: &PullRequestOpened,
    ledger: Ledger,
    tx: &mut AnyTransaction,
) -> Result {
    let PullRequestOpened {
        pull_request,
        sender,
        ..
    } = event;
    let note = format!(
        "{} asks to merge {}: {}",
        sender.login, pull_request.number, pull_request.title
    );
    ledger
        .count(tx, PullRequestOpened::TYPE.as_str(), note)
        .await
}

#[consumer(ReleasePublished, id = "activity.release", transactional)]
async fn release(event: &ReleasePublished, ledger: Ledger, tx: &mut AnyTransaction) -> Result {
    let note = format!("released {}", event.release.tag_name);
    ledger
        .count(tx, ReleasePublished::TYPE.as_str(), note)
        .await
}

#[consumer(Starred, id = "activity.star", transactional)]
async fn star(event: &Starred, ledger: Ledger, tx: &mut AnyTransaction) -> Result {
    let note = format!("starred by {}", event.sender.login);
    ledger.count(tx, Starred::TYPE.as_str(), note).await
}

#[consumer(Forked, id = "activity.fork", transactional)]
async fn fork(event: &Forked, ledger: Ledger, tx: &mut AnyTransaction) -> Result {
    let note = format!("forked to {}", event.forkee.full_name);
    ledger.count(tx, Forked::TYPE.as_str(), note).await
}

#[consumer(Other, id = "activity.other", transactional)]
async fn other(event: &Other, ledger: Ledger, tx: &mut AnyTransaction) -> Result {
    let note = format!("a payload of {} bytes", event.payload.len());
    ledger.count(tx, &event.kind, note).await
}

#[consumer(
    Pushed,
    id = "announce",
    retry(attempts = 10, initial_delay = "20ms", max_delay = "1s"),
    timeout = "30s"
)]
async fn announce(
    event: Envelope<Pushed>,
    context: &HandlerContext,
    ledger: Ledger,
    bus: State<RelayBus>,
) -> Result<(), BoxError> {
    // Simulate an unreliable chat room by failing the first attempt of about half of the pushes. Returning an error
    // makes the bus retry the delivery after a delay.
    let fails_once = event.id.as_str().ends_with(['0', '2', '4', '6', '8']);
    if fails_once && context.attempt() == 1 {
        return Err("the chat room is not responding".into());
    }
    let note = format!("announced {}", event.payload.branch);
    bus.transaction(async |tx| ledger.log(tx, note).await)
        .await?;
    Ok(())
}

/// The largest payload that `archive` accepts, in bytes.
pub const ARCHIVE_LIMIT: usize = 8_000;

// The archived events are independent, so a rejected one need not block its repository.
#[consumer(Other, id = "archive", transactional, on_dead = "release")]
async fn archive(event: &Other, ledger: Ledger, tx: &mut AnyTransaction) -> Result {
    let bytes = event.payload.len();
    if bytes > ARCHIVE_LIMIT {
        // A retry would fail in the same way.
        return Err(Error::non_retryable(format!(
            "the payload has {bytes} bytes, but the archive accepts at most {ARCHIVE_LIMIT}"
        )));
    }
    ledger.log(tx, format!("archived {bytes} bytes")).await
}
