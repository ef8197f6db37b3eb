//! A day of the two services: orders are placed, every fourth is cancelled, and each service waits until it
//! knows what became of all of them.

mod wire;

pub use wire::Wire;

use std::time::Duration;

use relaybus::BoxError;

type Result<T> = std::result::Result<T, BoxError>;

/// The orders of one run.
#[derive(Clone, Debug)]
pub struct Day {
    /// What their ids begin with. A broker may still have events of an earlier run.
    pub prefix: String,
    /// How many there are.
    pub orders: i64,
}

impl Day {
    /// Places and cancels the orders, waits for the answers, and tells what the service knows.
    ///
    /// # Errors
    /// The service's, or that nothing has happened for a minute.
    ///
    /// # Cancel safety
    /// What was placed stays placed.
    pub async fn of_orders(&self, service: &orders::Service) -> Result<String> {
        for number in 0..self.orders {
            let order_id = format!("{}{number}", self.prefix);
            service.place(&order_id, "a kettle").await?;
            if number % 4 == 3 {
                service.cancel(&order_id).await?;
            }
        }
        let (shipped, cancelled) = self
            .end(|status| service.count(&self.prefix, status))
            .await?;
        Ok(format!(
            "orders:   {shipped} shipped, {cancelled} cancelled"
        ))
    }

    /// Waits until the service has heard of every order, and tells what it knows.
    ///
    /// # Errors
    /// The service's, or that nothing has happened for a minute.
    ///
    /// # Cancel safety
    /// Reads only.
    pub async fn of_shipping(&self, service: &shipping::Service) -> Result<String> {
        let (sent, kept) = self
            .end(|status| service.count(&self.prefix, status))
            .await?;
        Ok(format!(
            "shipping: {sent} parcels sent, {kept} called back or kept"
        ))
    }

    #[allow(clippy::disallowed_methods, reason = "a program runs in real time")]
    async fn end<F: Future<Output = Result<i64>>>(
        &self,
        count: impl Fn(&'static str) -> F,
    ) -> Result<(i64, i64)> {
        const PAUSE: Duration = Duration::from_millis(20);
        let expected = (self.orders - self.orders / 4, self.orders / 4);
        let (mut last, mut quiet) = ((0, 0), Duration::ZERO);
        while quiet < Duration::from_secs(60) {
            let counted = (count("shipped").await?, count("cancelled").await?);
            if counted == expected {
                return Ok(counted);
            }
            quiet = if counted == last {
                quiet + PAUSE
            } else {
                Duration::ZERO
            };
            last = counted;
            tokio::time::sleep(PAUSE).await;
        }
        Err("nothing has come from the other service for a minute".into())
    }
}
