//! A library that renames relaybus can export its handlers and catalogs.

#[test]
fn a_library_lists_its_handlers() {
    let ids: Vec<_> = relaybus_ui_renamed::all()
        .entries()
        .iter()
        .map(|entry| entry.id)
        .collect();
    assert_eq!(ids, ["renamed.ship", "renamed.bill"]);
}

#[test]
fn a_library_describes_its_catalogs() {
    let snapshot = bus::catalog::schema::CatalogSnapshot::of::<relaybus_ui_renamed::ParcelEvents>();
    assert_eq!(
        snapshot.events["parcel.sent.v1"].key.as_deref(),
        Some("parcel")
    );
    assert_eq!(
        snapshot.events["parcel.sent.v1"].reads["required"][0],
        "parcel"
    );
}

/// The code that compile errors suggest for a catalog from another crate.
mod foreign_catalog {
    use bus::catalog::HandlerResult;
    use bus::{catalog, consumer, consumers, handlers};
    use bus::{Envelope, HandlerContext, MemoryStore, RelayBus};
    use relaybus_ui_renamed::{ParcelEvents, ParcelEventsHandlers, ParcelSent};

    #[catalog(of = ParcelEvents, crate = bus)]
    enum Departures {
        ParcelSent(ParcelSent),
    }

    #[consumer(ParcelSent, crate = bus)]
    async fn on_parcel_sent(_: ParcelSent) {}

    bus::module! { name: tracking, consumes: [ParcelEvents], handlers: [on_parcel_sent] }

    struct Mailer;

    #[consumers(ParcelEvents, crate = bus)]
    impl ParcelEventsHandlers for Mailer {
        async fn on_parcel_sent(
            &self,
            _: &Envelope<ParcelSent>,
            _: &HandlerContext,
        ) -> HandlerResult {
            Ok(())
        }
    }

    #[test]
    fn another_crates_catalog_can_have_local_handlers_and_subsets() {
        RelayBus::builder(MemoryStore::new())
            .module::<tracking>()
            .provide(Mailer)
            .handlers(handlers![Mailer])
            .catalog(bus::consume::<ParcelEvents>().only::<Departures>())
            .build()
            .unwrap();
    }
}
