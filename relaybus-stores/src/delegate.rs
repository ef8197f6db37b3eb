//! Generates the `EventStore` methods that a store only forwards to its `Inner`, the state that its clones share.

/// Implements the listed methods of `EventStore` by calling the method of the same name on `self.inner`.
/// `delegate!(through wrap: verify, purge)` also passes each result to `self.wrap`, and returns what that method
/// returns. The module that uses this macro must import `relaybus::store`, `Result` and `Timestamp`.
///
/// Listing `accessors` like a method name implements `operate`, `subscription_store` and `share`.
macro_rules! delegate {
    (through $wrap:ident: $($method:ident),+) => { $(delegate!($method [$wrap]);)+ };
    ($($method:ident),+) => { $(delegate!($method []);)+ };
    ([$($wrap:ident)?] $method:ident($($name:ident: $type:ty),* $(; $unused:ty)?) -> $output:ty) => {
        async fn $method(&self $(, $name: $type)* $(, _: $unused)?) -> Result<$output> {
            let result = crate::precompile::outlined!(self.inner.$method($($name),*)).await;
            $(let result = self.$wrap(result);)?
            result
        }
    };
    (accessors $to:tt) => {
        fn operate(&self) -> Option<&dyn store::operate::AdminStore> {
            Some(&*self.inner)
        }

        fn subscription_store(&self) -> Option<&dyn store::subscriptions::SubscriptionStore> {
            Some(&*self.inner)
        }

        fn share(&self) -> Option<&store::Share> {
            Some(&self.inner.share)
        }
    };
    (verify $to:tt) => { delegate!($to verify() -> ()); };
    (begin $to:tt) => { delegate!($to begin(options: &store::TransactionOptions) -> Self::Transaction); };
    (open_session $to:tt) => { delegate!($to open_session(request: &store::SessionRequest) -> Self::Session); };
    (settle $to:tt) => { delegate!($to settle(session: &mut Self::Session, settlements: &[store::Settlement], now: Timestamp) -> Vec<store::Settled>); };
    (inspect $to:tt) => { delegate!($to inspect(lease: &store::Lease) -> store::LeaseState); };
    (close_session $to:tt) => { delegate!($to close_session(session: Self::Session, now: Timestamp) -> ()); };
    (list_deliveries $to:tt) => { delegate!($to list_deliveries(query: &store::DeliveryQuery; Timestamp) -> store::DeliveryPage); };
    (list_events $to:tt) => { delegate!($to list_events(query: &store::EventQuery) -> store::EventPage); };
    (purge $to:tt) => { delegate!($to purge(request: &store::PurgeRequest) -> store::Purged); };
    (erase_payloads $to:tt) => { delegate!($to erase_payloads(request: &store::EraseRequest<'_>) -> u64); };
    (unerased_events $to:tt) => { delegate!($to unerased_events(after: Option<&str>) -> store::operate::Page<relaybus::event::EventId>); };
}

pub(crate) use delegate;
