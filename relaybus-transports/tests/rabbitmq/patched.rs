//! A broker whose processes and code are changed while it runs. The scenarios share it, because it starts slowly.

use relaybus::transport::Transport;
use relaybus_servers::rabbitmq::RabbitMq;
use relaybus_testing::transport_suite::kit::send_all;

use crate::logs::Logs;
use crate::moving::{OldGroup, OldMode};
use crate::rig::*;

/// The class and the method of `basic.consume`.
const CONSUME: &[u8] = &[0, 60, 0, 20];

/// Makes the consumer timeout an argument of quorum queues and their consumers, as in RabbitMQ 4.3.2. The broker then
/// compares it in declarations, and rejects it for other queues.
const ARGUMENTS_OF_4_3: &str = r#"
    M = rabbit_queue_type,
    {ok, {_, [{abstract_code, {_, Forms}}]}} = beam_lib:chunks(code:which(M), [abstract_code]),
    {ok, Tokens, _} = erl_scan:string("arguments(Kind, Type) -> maps:get(Kind, Type:capabilities(), []) ++
        [<<\"x-consumer-timeout\">> || Type == rabbit_quorum_queue].
        "),
    {ok, OfType} = erl_parse:parse_form(Tokens),
    {ok, More, _} = erl_scan:string("arguments(Kind) ->
        lists:usort([A || T <- known_queue_type_modules(), A <- arguments(Kind, T)])."),
    {ok, OfAll} = erl_parse:parse_form(More),
    Swap = fun({function, _, arguments, 2, _}) -> OfType; ({function, _, arguments, 1, _}) -> OfAll; (F) -> F end,
    {ok, M, Code} = compile:forms(lists:map(Swap, Forms), []),
    {module, M} = code:load_binary(M, "patched", Code).
"#;

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_queue_and_the_arguments_of_version_4_3_keep_the_order() {
    let broker = RabbitMq::start("").unwrap();
    a_slow_old_queue_is_not_taken_for_empty(&broker).await;
    a_slow_old_queue_is_not_taken_for_unused(&broker).await;
    broker.control(&["eval", ARGUMENTS_OF_4_3]).unwrap();
    only_a_quorum_queue_gets_the_consumers_timeout(&broker).await;
    a_queue_of_ordered_batches_stays_in_use(&broker).await;
}

/// Starts a member while the old queue does not respond, and waits until that member subscribes to either queue.
async fn start_beside_a_slow_queue(broker: &RabbitMq, group: &OldGroup) -> impl Transport {
    let rig = &group.rig;
    let process = |action: &str| format!("ok = sys:{action}('%2F_{}').", rig.queue(""));
    broker.control(&["eval", &process("suspend")]).unwrap();
    rig.proxy.record();
    let (member, channel) = (group.member().await, rig.plain().await);
    until("the member subscribes", async || {
        !rig.frames_with(CONSUME).is_empty() || rig.counts(&channel, ".ordered").await.1 > 0
    })
    .await;
    assert_eq!(rig.counts(&channel, ".ordered").await.1, 0);
    broker.control(&["eval", &process("resume")]).unwrap();
    member
}

async fn a_slow_old_queue_is_not_taken_for_empty(broker: &RabbitMq) {
    let group = OldGroup::new(Rig::at(&broker.url()), OldMode::Default).await;
    group.send(100).await;
    let _member = start_beside_a_slow_queue(broker, &group).await;
    group.send_until_moved().await;
    group.assert_all_arrive_in_order().await;
}

/// Only the old member receives, so these events arrive only if its queue is still bound.
async fn a_slow_old_queue_is_not_taken_for_unused(broker: &RabbitMq) {
    let group = OldGroup::new(Rig::at(&broker.url()), OldMode::Ordered).await;
    let _old = group.old_member().await;
    let new = start_beside_a_slow_queue(broker, &group).await;
    until("the new member waits", async || {
        new.problem().is_some_and(|why| why.contains("standby"))
    })
    .await;
    group.send(20).await;
    group.assert_all_arrive_in_order().await;
}

async fn only_a_quorum_queue_gets_the_consumers_timeout(broker: &RabbitMq) {
    for (kind, subscriptions) in [("quorum", 1), ("classic", 2)] {
        let rig = Rig::at(&broker.url());
        let sender = connected(rig.options()).await;
        rig.plain_queue(table([("x-queue-type", text(kind))])).await;
        send_all(&sender, THERE, &events(20)).await;
        rig.proxy.record();
        let (_receiver, heard) = listening(rig.options().existing_queue(rig.queue(""))).await;
        heard.until(20).await;
        let sent = [CONSUME, b"x-consumer-timeout"].map(|bytes| rig.frames_with(bytes).len());
        assert_eq!((sent, rig.proxy.accepted()), ([subscriptions, 1], 3));
    }
}

async fn a_queue_of_ordered_batches_stays_in_use(broker: &RabbitMq) {
    let mode = OldMode::Batches {
        delivery_limit: 100,
    };
    let (group, logs) = (
        OldGroup::new(Rig::at(&broker.url()), mode).await,
        Logs::capture(),
    );
    let rig = &group.rig;
    group.send(5).await;
    rig.proxy.record();
    let (_member, heard) = listening(rig.options().redeclare_interval(SOON)).await;
    heard.until(5).await;
    assert_eq!(rig.counts(&rig.plain().await, "").await, (0, 1));
    until("the queue is declared several times", async || {
        rig.frames_with(b"x-single-active-consumer").len() > 4
    })
    .await;
    assert_eq!((logs.errors_about(rig).len(), rig.proxy.accepted()), (1, 2));
}
