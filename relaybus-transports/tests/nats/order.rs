//! A key's order while members fail.

use relaybus::transport::Transport;
use serde_json::json;

use crate::kit::{Hang, ONE_NODE, Setup, send_numbers, take_hanging};

#[tokio::test(flavor = "multi_thread")]
async fn order_holds_while_members_are_killed() {
    killed_members(ONE_NODE).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn order_holds_when_the_response_to_a_pull_is_lost() {
    lost_pull_response(ONE_NODE).await;
}

/// One member dies before it stores its batch, and the next one before it acknowledges.
pub(crate) async fn killed_members(setup: Setup) {
    let site = setup.start("");
    let sender = site.sender().await;
    send_numbers(&sender, 0..1200).await;
    let mut members = site.members(Hang::BeforeStoring).await;
    for next in [Hang::AfterStoring, Hang::Never] {
        take_hanging(&mut members).await.transport.force_close();
        members.iter().for_each(|member| member.hang(next));
    }
    send_numbers(&sender, 1200..1500).await;
    site.expect(0..1500).await;
}

/// The member's next pull returns messages that follow one which it never got.
pub(crate) async fn lost_pull_response(setup: Setup) {
    let site = setup.start("");
    // The member holds two batches, which is all that a consumer allows by default.
    site.add_consumer("max_ack_pending", json!(2000));
    send_numbers(&site.sender().await, 0..1200).await;
    let mut members = vec![site.join(site.options(), Hang::BeforeStoring).await];
    let member = take_hanging(&mut members).await;
    site.lose_a_delivery();
    member.hang(Hang::Never);
    site.expect(0..1200).await;
}
