//! Checks 1 to 6: the results of the scenarios. The numbers are repeated here, so that a scenario cannot pass by
//! omitting a result or by changing the value that it expects.

use outbox_lab::scenarios::Scenario;

use crate::on_both_databases;

async fn assert_results(scenario: Scenario, expected: &[(&str, &str)]) {
    for report in on_both_databases(async |lab| scenario.run(lab).await).await {
        assert_eq!(report.results(), expected);
    }
}

#[tokio::test]
async fn check_1_a_crash_between_saving_and_publishing_loses_the_event() {
    let expected = [
        ("orders", "1"),
        ("messages in the broker", "0"),
        // After a second order, without a crash.
        ("orders", "2"),
        ("messages in the broker", "1"),
    ];
    assert_results(Scenario::SaveThenPublish, &expected).await;
}

#[tokio::test]
async fn check_2_publishing_before_saving_can_announce_an_order_that_does_not_exist() {
    let expected = [
        ("inserts rejected for a duplicate key", "1"),
        ("Sara's orders", "0"),
        ("messages in the broker", "1"),
    ];
    assert_results(Scenario::PublishThenSave, &expected).await;
}

#[tokio::test]
async fn check_3_the_order_and_its_event_commit_together() {
    let expected = [
        // After the crash.
        ("orders", "0"),
        ("events in the outbox", "0"),
        // After the commit.
        ("orders", "1"),
        ("events in the outbox", "1"),
        ("pending deliveries", "1"),
        ("dead letters", "0"),
        ("lag in whole minutes", "0"),
        ("messages in the broker", "0"),
        // After `run_once`.
        ("sends", "1"),
        ("messages in the broker", "1"),
        ("pending deliveries", "0"),
    ];
    assert_results(Scenario::Outbox, &expected).await;
}

#[tokio::test]
async fn check_4_the_inbox_discards_duplicates_caused_by_lost_acknowledgements() {
    let expected = [
        ("sends", "27"),
        ("messages in the broker", "24"),
        ("accepted messages", "20"),
        ("duplicates", "4"),
        ("invoices", "20"),
        ("sum of the invoices", "210000"),
        ("invoices without an inbox", "24"),
    ];
    assert_results(Scenario::LostAcknowledgements, &expected).await;
}

#[tokio::test]
async fn check_5_a_failed_send_blocks_only_events_with_the_same_order_id() {
    let expected = [
        ("sends", "2"),
        ("the broker holds", "o8:OrderPlaced"),
        ("pending deliveries", "3"),
        (
            "the broker holds",
            "o8:OrderPlaced o7:OrderPlaced o7:OrderPaid o7:OrderShipped",
        ),
    ];
    assert_results(Scenario::Ordering, &expected).await;
}

#[tokio::test]
async fn check_6_two_relays_share_the_work_and_send_each_event_once() {
    let expected = [
        ("messages in the broker", "100"),
        ("distinct orders in the broker", "100"),
        ("relays that sent events", "2"),
    ];
    assert_results(Scenario::TwoRelays, &expected).await;
}
