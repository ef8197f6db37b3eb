//! The README and the pages of the folder `docs`: their examples are compiled, and run where they
//! can, with the doc tests of this crate, which has every store and the test kit.

macro_rules! page {
    ($name:ident, $text:expr) => {
        #[doc = $text]
        pub struct $name;
    };
}

page!(Readme, include_str!("../../README.md"));
page!(Start, include_str!("../../docs/start.md"));
page!(Publishing, include_str!("../../docs/publishing.md"));
page!(Handlers, include_str!("../../docs/handlers.md"));
page!(Testing, include_str!("../../docs/testing.md"));
page!(Production, include_str!("../../docs/production.md"));
page!(Telemetry, include_str!("../../docs/telemetry.md"));
page!(OnCall, include_str!("../../docs/on-call.md"));
page!(Operations, include_str!("../../docs/operations.md"));
page!(Program, include_str!("../../docs/program.md"));
page!(Dashboard, include_str!("../../docs/dashboard.md"));
page!(Options, include_str!("../../docs/options.md"));
page!(Guarantees, include_str!("../../docs/guarantees.md"));
page!(Catalogs, include_str!("../../docs/catalogs.md"));
page!(Brokers, include_str!("../../docs/brokers.md"));
#[cfg(feature = "brokers")]
page!(RabbitMq, include_str!("../../docs/transports/rabbitmq.md"));
#[cfg(feature = "brokers")]
page!(Kafka, include_str!("../../docs/transports/kafka.md"));
page!(Inside, include_str!("../../docs/inside.md"));
#[cfg(feature = "mongodb")]
page!(Mongodb, include_str!("../../docs/stores/mongodb.md"));
page!(
    MongodbUpgrade,
    include_str!("../../docs/stores/mongodb-upgrade.md")
);
page!(Sqlite, include_str!("../../docs/stores/sqlite.md"));
#[cfg(feature = "postgres")]
page!(Postgres, include_str!("../../docs/stores/postgres.md"));
