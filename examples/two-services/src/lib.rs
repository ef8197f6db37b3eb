//! The example's workload. It places orders, cancels every fourth one, and waits until both services have recorded
//! every order as shipped or cancelled.

mod wire;

pub use wire::Wire;

use std::time::Duration;

use relaybus::BoxError;

type Result<T> = std::result::Result<T, BoxError>;

/// The orders of one run.
#[derive(Clone, Debug)]
pub struct Workload {
    /// The prefix of this run's order ids. It distinguishes them from those of earlier runs, whose events may still be
    /// on the broker.
    pub prefix: String,
    /// The number of orders to place.
    pub orders: i64,
}

impl Workload {
    /// Places and cancels the orders, waits until the remaining orders are shipped, and returns a summary line.
    ///
    /// # Errors
    /// Fails on a database error, or after a minute without progress.
    pub async fn run_orders(&self, service: &orders::Service) -> Result<String> {
        for number in 0..self.orders {
            let order_id = format!("{}{number}", self.prefix);
            service.place(&order_id, "a kettle").await?;
            if number % 4 == 3 {
                service.cancel(&order_id).await?;
            }
        }
        let (shipped, cancelled) = self
            .wait_for_final_counts(|status| service.count(&self.prefix, status))
            .await?;
        Ok(format!(
            "orders:   {shipped} shipped, {cancelled} cancelled"
        ))
    }

    /// Waits until the shipping service has handled every order, and returns a summary line.
    ///
    /// # Errors
    /// Fails on a database error, or after a minute without progress.
    pub async fn wait_for_shipping(&self, service: &shipping::Service) -> Result<String> {
        let (sent, cancelled) = self
            .wait_for_final_counts(|status| service.count(&self.prefix, status))
            .await?;
        Ok(format!(
            "shipping: {sent} parcels sent, {cancelled} cancelled"
        ))
    }

    #[allow(clippy::disallowed_methods, reason = "a program runs in real time")]
    async fn wait_for_final_counts<F: Future<Output = Result<i64>>>(
        &self,
        count: impl Fn(&'static str) -> F,
    ) -> Result<(i64, i64)> {
        const POLL_INTERVAL: Duration = Duration::from_millis(20);
        let expected = (self.orders - self.orders / 4, self.orders / 4);
        let (mut last, mut idle) = ((0, 0), Duration::ZERO);
        while idle < Duration::from_secs(60) {
            let counted = (count("shipped").await?, count("cancelled").await?);
            if counted == expected {
                return Ok(counted);
            }
            idle = if counted == last {
                idle + POLL_INTERVAL
            } else {
                Duration::ZERO
            };
            last = counted;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Err("no event has arrived from the other service for a minute".into())
    }
}
