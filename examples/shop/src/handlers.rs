//! The event handlers. Each handler has its own deliveries, attempts and dead letters.

use relaybus::{BoxError, DeadLettered, HandlerContext, RelayBus, State, consumer};

use crate::events::{
    Failures, OrderEvents, OrderPaid, OrderPlaced, PaymentDue, PaymentOverdue, Reminders,
};
use crate::orders::{self, Error};
use crate::partners::Partners;
use crate::{Connection, Store};

// The build fails if an event in one of these catalogs has no handler.
relaybus::module! {
    name: pub fulfilment,
    consumes: [OrderEvents, Reminders, Failures],
    handlers: [sum, confirm, ship, remind, expire, open_ticket],
}

/// Updates the customer's balance. The update and the completion of the delivery commit in one transaction, so each
/// event is counted exactly once.
#[consumer(OrderEvents, id = "customers.sum", transactional)]
pub async fn sum(event: OrderEvents, tx: &mut Connection) -> Result<(), sqlx::Error> {
    let (email, owed, spent) = match event {
        OrderEvents::Placed(order) => (order.email, order.total, 0),
        OrderEvents::Paid(order) => (order.email, -order.total, order.total),
        OrderEvents::Cancelled(order) => (order.email, -order.total, 0),
    };
    let add = "INSERT INTO customers AS c (email, owed, spent) VALUES ($1, $2, $3)
        ON CONFLICT (email) DO UPDATE SET owed = c.owed + excluded.owed, spent = c.spent + excluded.spent";
    sqlx::query(add)
        .bind(email)
        .bind(owed)
        .bind(spent)
        .execute(tx)
        .await?;
    Ok(())
}

/// Sends the order confirmation. The bus retries a failed email, unless the provider rejects the address.
#[consumer(OrderPlaced, id = "mail.confirm")]
pub async fn confirm(
    order: OrderPlaced,
    partners: State<Partners>,
    context: &HandlerContext,
) -> Result<(), BoxError> {
    let text = format!("Thank you for your order {}.", order.order_id);
    partners
        .mail(&context.idempotency_key(), &order.email, &text)
        .await
}

/// Requests a shipment. The warehouse may hang, so each attempt times out after two seconds.
#[consumer(OrderPaid, id = "warehouse.ship", timeout = "2s")]
pub async fn ship(
    order: OrderPaid,
    partners: State<Partners>,
    context: &HandlerContext,
) -> Result<(), BoxError> {
    partners
        .ship(&context.idempotency_key(), order.order_id)
        .await
}

/// Sends a payment reminder. Paying does not cancel this delayed event, so the handler first checks that the order is
/// unpaid.
#[consumer(PaymentDue, id = "mail.remind")]
pub async fn remind(
    due: PaymentDue,
    bus: State<RelayBus<Store>>,
    partners: State<Partners>,
    context: &HandlerContext,
) -> Result<(), BoxError> {
    let unpaid = bus.transaction(async |tx| -> Result<Option<String>, BoxError> {
        let email =
            sqlx::query_scalar("SELECT email FROM orders WHERE id = $1 AND status = 'placed'")
                .bind(due.order_id);
        Ok(email.fetch_optional(tx.connection()).await?)
    });
    let Some(email) = unpaid.await? else {
        return Ok(());
    };
    let text = format!("Your order {} is awaiting payment.", due.order_id);
    partners
        .mail(&context.idempotency_key(), &email, &text)
        .await
}

/// Cancels an order that was not paid in time.
#[consumer(PaymentOverdue, id = "orders.expire", transactional)]
pub async fn expire(
    overdue: PaymentOverdue,
    bus: State<RelayBus<Store>>,
    tx: &mut Connection,
) -> Result<(), BoxError> {
    match orders::cancel_order(&bus, tx, overdue.order_id).await {
        // The payment arrived after the timer had fired, but before this handler ran.
        Ok(()) | Err(Error::Closed(_)) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Opens a ticket for the support team when the warehouse has rejected a paid order permanently.
#[consumer(DeadLettered, id = "support.ticket", transactional)]
pub async fn open_ticket(
    letter: &DeadLettered,
    bus: State<RelayBus<Store>>,
    tx: &mut Connection,
) -> Result<(), BoxError> {
    if letter.handler != "warehouse.ship" {
        return Ok(());
    }
    if let Some(paid) = letter.event::<OrderPaid>(&bus).await? {
        sqlx::query("INSERT INTO tickets (order_id, problem) VALUES ($1, $2)")
            .bind(paid.payload.order_id)
            .bind(&letter.error.message)
            .execute(tx)
            .await?;
    }
    Ok(())
}
