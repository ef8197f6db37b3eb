//! Contract tests for connecting and closing a transport.

use relaybus::transport::Transport;

use super::TransportFactory;
use super::kit::{connected, event, listening, send, send_all, within};

/// Checks that a transport without subscriptions becomes ready before it sends its first event. Otherwise, a service
/// that only publishes would never pass its readiness check, and so never receive a request.
pub async fn a_transport_that_only_sends_gets_ready<F: TransportFactory>(factory: &F) {
    let transport = connected(factory, "senders").await;
    transport.close().await.unwrap();
}

/// Checks that calling `connect` twice on a transport is harmless. The bus calls `connect` again when it is started a
/// second time after a failed startup.
pub async fn connecting_twice_changes_nothing<F: TransportFactory>(factory: &F) {
    let there = factory.destination("twice").await;
    let (receiver, heard) = listening(factory, "twice", std::slice::from_ref(&there)).await;
    receiver.connect().await.unwrap();
    let sender = connected(factory, "senders").await;
    sender.connect().await.unwrap();
    send_all(&sender, &there, &[event("e1", None)]).await;
    heard.until(1).await;
    sender.close().await.unwrap();
    receiver.close().await.unwrap();
}

/// Checks that a closed transport reports itself as not ready. Sending through it must fail with a retryable error, so
/// that the events stay in the outbox.
pub async fn a_closed_transport_takes_nothing<F: TransportFactory>(factory: &F) {
    let there = factory.destination("closed").await;
    let transport = connected(factory, "senders").await;
    transport.close().await.unwrap();
    let is_down = within(factory.patience(), || !transport.is_ready()).await;
    assert!(is_down, "it is closed and says that it is ready");
    let (confirmed, answer) = send(&transport, &there, &[&event("e1", None)]).await;
    let error = answer.expect_err("it is closed and has confirmed an event");
    assert!(error.is_retryable(), "{error}");
    assert_eq!(confirmed, 0);
}

/// Checks that a transport can be closed twice, and force-closed after that.
pub async fn closing_twice_is_fine<F: TransportFactory>(factory: &F) {
    let there = factory.destination("closing").await;
    let (transport, _) = listening(factory, "closing", std::slice::from_ref(&there)).await;
    transport.close().await.unwrap();
    transport.close().await.unwrap();
    transport.force_close();
}
