//! Pages for readers, in the order in which one needs them.
//!
//! They are the files of the folder `docs`. Their examples are compiled and run by the tests.

/// A page of the folder `docs`. Its links lead to files there, and to modules here: of two link
/// definitions of one name, the first counts.
macro_rules! page {
    ($name:ident, $text:expr) => {
        #[doc = "[start]: crate::docs::start\n[publishing]: crate::docs::publishing"]
        #[doc = "[handlers]: crate::docs::handlers\n[testing]: crate::docs::testing"]
        #[doc = "[production]: crate::docs::production\n[options]: crate::docs::options"]
        #[doc = "[guarantees]: crate::docs::guarantees\n[catalogs]: crate::docs::catalogs"]
        #[doc = "[rabbitmq]: crate::docs::rabbitmq"]
        #[doc = "[operations]: crate::docs::operations\n[on-call]: crate::docs::on_call"]
        #[doc = "[program]: crate::docs::program\n[dashboard]: crate::docs::dashboard"]
        #[doc = "[kafka]: crate::docs::kafka\n[telemetry]: crate::docs::telemetry"]
        #[doc = "[mongodb]: crate::docs::mongodb\n[mongodb-upgrade]: crate::docs::mongodb_upgrade"]
        #[doc = "[brokers]: crate::docs::brokers\n[inside]: crate::docs::inside"]
        #[doc = "[sqlite]: crate::docs::sqlite\n[postgres]: crate::docs::postgres\n"]
        #[doc = $text]
        pub mod $name {}
    };
}

page!(start, include_str!("../docs/start.md"));
page!(publishing, include_str!("../docs/publishing.md"));
page!(handlers, include_str!("../docs/handlers.md"));
page!(testing, include_str!("../docs/testing.md"));
page!(production, include_str!("../docs/production.md"));
page!(telemetry, include_str!("../docs/telemetry.md"));
page!(on_call, include_str!("../docs/on-call.md"));
page!(operations, include_str!("../docs/operations.md"));
page!(program, include_str!("../docs/program.md"));
page!(dashboard, include_str!("../docs/dashboard.md"));
page!(options, include_str!("../docs/options.md"));
page!(sqlite, include_str!("../docs/stores/sqlite.md"));
page!(postgres, include_str!("../docs/stores/postgres.md"));
page!(mongodb, include_str!("../docs/stores/mongodb.md"));
page!(
    mongodb_upgrade,
    include_str!("../docs/stores/mongodb-upgrade.md")
);
page!(guarantees, include_str!("../docs/guarantees.md"));
page!(catalogs, include_str!("../docs/catalogs.md"));
page!(brokers, include_str!("../docs/brokers.md"));
page!(rabbitmq, include_str!("../docs/transports/rabbitmq.md"));
page!(kafka, include_str!("../docs/transports/kafka.md"));
page!(inside, include_str!("../docs/inside.md"));
