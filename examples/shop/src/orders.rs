//! The HTTP endpoints. Each change to an order updates its row and publishes its event in one transaction.

use std::time::Duration;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post, put};
use axum::{Json, Router};
use relaybus::publish::PublishReceipt;
use relaybus::{DeliveryOutcome, RelayBus};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::events::{OrderCancelled, OrderPaid, OrderPlaced, PaymentDue, PaymentOverdue};
use crate::{Connection, Store};

/// The state that the endpoints share.
#[derive(Clone)]
pub struct Shop {
    pub bus: RelayBus<Store>,
    pub remind_after: Duration,
    pub cancel_after: Duration,
    /// How long a new order waits for the customer's new balance.
    pub balance_timeout: Duration,
}

pub fn routes() -> Router<Shop> {
    Router::new()
        .route("/orders/{id}", put(place))
        .route("/orders/{id}/pay", post(pay))
        .route("/orders/{id}/cancel", post(cancel))
        .route("/customers/{email}", get(customer))
}

#[derive(Deserialize)]
pub(crate) struct NewOrder {
    pub(crate) email: String,
    pub(crate) total: i64,
}

#[derive(Serialize)]
pub(crate) struct Placed {
    /// The customer's balance including this order. It is missing if the handler is late, or if the request was a retry.
    pub(crate) balance: Option<Customer>,
}

/// Places an order. The client chooses the id, so it can safely retry a request that got no response.
pub(crate) async fn place(
    State(shop): State<Shop>,
    Path(id): Path<Uuid>,
    Json(order): Json<NewOrder>,
) -> Result<(StatusCode, Json<Placed>)> {
    let NewOrder { email, total } = order;
    let placed: Option<PublishReceipt> = shop.bus
        .transaction(async |tx| -> Result<Option<PublishReceipt>> {
            let insert = "INSERT INTO orders (id, email, total) VALUES ($1, $2, $3) ON CONFLICT (id) DO NOTHING";
            let insert = sqlx::query(insert).bind(id).bind(&email).bind(total);
            if insert.execute(tx.connection()).await?.rows_affected() == 0 {
                return Ok(None);
            }
            let placed = OrderPlaced { order_id: id, email: email.clone(), total };
            let receipt = shop.bus.publish(tx, placed).await?;
            shop.bus.publish(tx, PaymentDue { order_id: id }).delay(shop.remind_after).await?;
            let overdue = shop.bus.publish(tx, PaymentOverdue { order_id: id });
            overdue.delay(shop.cancel_after).timer(overdue_timer(id)).await?;
            Ok(Some(receipt))
        })
        .await?;
    let Some(receipt) = placed else {
        return Ok((StatusCode::OK, Json(Placed { balance: None })));
    };
    // The order has committed, so its handler can run, here or in another process.
    let balance = match shop
        .bus
        .wait_for(&receipt, "customers.sum", shop.balance_timeout)
        .await?
    {
        DeliveryOutcome::Done => Some(customer(State(shop), Path(email)).await?.0),
        _ => None,
    };
    Ok((StatusCode::CREATED, Json(Placed { balance })))
}

pub(crate) async fn pay(State(shop): State<Shop>, Path(id): Path<Uuid>) -> Result<StatusCode> {
    shop.bus
        .transaction(async |tx| -> Result<StatusCode> {
            if let Some((email, total)) = close(tx.connection(), id, "paid").await? {
                shop.bus
                    .publish(
                        tx,
                        OrderPaid {
                            order_id: id,
                            email,
                            total,
                        },
                    )
                    .await?;
                shop.bus.cancel_timer(tx, overdue_timer(id)).await?;
            }
            Ok(StatusCode::OK)
        })
        .await
}

pub(crate) async fn cancel(State(shop): State<Shop>, Path(id): Path<Uuid>) -> Result<StatusCode> {
    shop.bus
        .transaction(async |tx| -> Result<StatusCode> {
            cancel_order(&shop.bus, tx.connection(), id).await?;
            Ok(StatusCode::OK)
        })
        .await
}

/// Cancels an order for its customer, or because its timer has fired.
pub(crate) async fn cancel_order(
    bus: &RelayBus<Store>,
    tx: &mut Connection,
    id: Uuid,
) -> Result<()> {
    if let Some((email, total)) = close(tx, id, "cancelled").await? {
        let cancelled = OrderCancelled {
            order_id: id,
            email,
            total,
        };
        bus.publish(tx, cancelled).await?;
        bus.cancel_timer(tx, overdue_timer(id)).await?;
    }
    Ok(())
}

fn overdue_timer(id: Uuid) -> String {
    format!("overdue:{id}")
}

/// Changes an order's status from `placed` to `status`, and returns its email address and total. Returns `None` if the
/// order already has that status, so that a repeated request publishes no second event.
async fn close(
    tx: &mut Connection,
    id: Uuid,
    status: &'static str,
) -> Result<Option<(String, i64)>> {
    let update =
        "UPDATE orders SET status = $2 WHERE id = $1 AND status = 'placed' RETURNING email, total";
    let closed = sqlx::query_as(update)
        .bind(id)
        .bind(status)
        .fetch_optional(&mut *tx)
        .await?;
    if closed.is_some() {
        return Ok(closed);
    }
    let select = sqlx::query_scalar("SELECT status FROM orders WHERE id = $1").bind(id);
    match select.fetch_optional(tx).await? {
        Some(found) if status == String::as_str(&found) => Ok(None),
        Some(found) => Err(Error::Closed(found)),
        None => Err(Error::NotFound),
    }
}

#[derive(Serialize)]
pub(crate) struct Customer {
    pub(crate) owed: i64,
    pub(crate) spent: i64,
}

/// Returns a customer's balance. A handler updates the balance, so it can lag slightly behind the orders.
pub(crate) async fn customer(
    State(shop): State<Shop>,
    Path(email): Path<String>,
) -> Result<Json<Customer>> {
    shop.bus
        .transaction(async |tx| -> Result<Json<Customer>> {
            let select =
                sqlx::query_as("SELECT owed, spent FROM customers WHERE email = $1").bind(email);
            let (owed, spent) = select
                .fetch_optional(tx.connection())
                .await?
                .ok_or(Error::NotFound)?;
            Ok(Json(Customer { owed, spent }))
        })
        .await
}

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// An error of an endpoint, which becomes an HTTP error response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("not found")]
    NotFound,
    #[error("the order is {0}")]
    Closed(String),
    #[error(transparent)]
    Database(#[from] sqlx::Error),
    #[error(transparent)]
    Bus(#[from] relaybus::Error),
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let status = match &self {
            Self::NotFound => StatusCode::NOT_FOUND,
            Self::Closed(_) => StatusCode::CONFLICT,
            Self::Database(_) | Self::Bus(_) => {
                tracing::error!(error = &self as &dyn std::error::Error, "request failed");
                return StatusCode::INTERNAL_SERVER_ERROR.into_response();
            }
        };
        (status, self.to_string()).into_response()
    }
}
