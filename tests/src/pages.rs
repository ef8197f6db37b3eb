//! Turns the examples in `docs` into doc tests. They are tested here because this
//! crate depends on every store and on the test helpers. Only `docs/stores/clients.md` is tested
//! elsewhere: in `tests/clients`, which has the other database clients. The README's blocks form
//! one program, which `tests/readme.rs` runs.

macro_rules! page {
    ($name:ident, $text:expr) => {
        #[doc = $text]
        pub struct $name;
    };
}

page!(Contents, include_str!("../../docs/README.md"));
page!(Installation, include_str!("../../docs/installation.md"));
page!(Concepts, include_str!("../../docs/concepts.md"));
page!(Comparison, include_str!("../../docs/comparison.md"));
page!(
    Troubleshooting,
    include_str!("../../docs/troubleshooting.md")
);
#[cfg(feature = "postgres")]
page!(Tuning, include_str!("../../docs/tuning.md"));
#[cfg(feature = "postgres")]
page!(Upgrading, include_str!("../../docs/upgrading.md"));
page!(Macros, include_str!("../../docs/macros.md"));
page!(Errors, include_str!("../../docs/errors.md"));
page!(Start, include_str!("../../docs/start.md"));
page!(Publishing, include_str!("../../docs/publishing.md"));
page!(Handlers, include_str!("../../docs/handlers.md"));
#[cfg(feature = "postgres")]
page!(Batches, include_str!("../../docs/batches.md"));
page!(Subscriptions, include_str!("../../docs/subscriptions.md"));
page!(Changing, include_str!("../../docs/changing.md"));
#[cfg(feature = "postgres")]
page!(Moving, include_str!("../../docs/moving.md"));
page!(Jobs, include_str!("../../docs/jobs.md"));
page!(Scheduling, include_str!("../../docs/scheduling.md"));
page!(Customers, include_str!("../../docs/customers.md"));
page!(RateLimits, include_str!("../../docs/rate-limits.md"));
page!(Timers, include_str!("../../docs/timers.md"));
page!(Recurring, include_str!("../../docs/recurring.md"));
page!(DataAtRest, include_str!("../../docs/data-at-rest.md"));
page!(Testing, include_str!("../../docs/testing.md"));
page!(Production, include_str!("../../docs/production.md"));
page!(Telemetry, include_str!("../../docs/telemetry.md"));
page!(Operations, include_str!("../../docs/operations.md"));
page!(Program, include_str!("../../docs/program.md"));
page!(Dashboard, include_str!("../../docs/dashboard.md"));
page!(Options, include_str!("../../docs/options.md"));
page!(Catalogs, include_str!("../../docs/catalogs.md"));
#[cfg(feature = "brokers")]
page!(Brokers, include_str!("../../docs/brokers.md"));
#[cfg(feature = "brokers")]
page!(RabbitMq, include_str!("../../docs/transports/rabbitmq.md"));
#[cfg(feature = "brokers")]
page!(Kafka, include_str!("../../docs/transports/kafka.md"));
#[cfg(feature = "brokers")]
page!(Nats, include_str!("../../docs/transports/nats.md"));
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
page!(
    PostgresFailures,
    include_str!("../../docs/stores/postgres-failures.md")
);
#[cfg(feature = "postgres")]
page!(
    PostgresHosted,
    include_str!("../../docs/stores/postgres-hosted.md")
);
page!(
    PostgresSql,
    include_str!("../../docs/stores/postgres-sql.md")
);
page!(
    WorkerFailures,
    include_str!("../../docs/worker-failures.md")
);
page!(
    EndedTransactions,
    include_str!("../../docs/ended-transactions.md")
);
page!(
    Upgrade2,
    include_str!("../../docs/upgrading/upgrade-0-2.md")
);
page!(
    Upgrade3,
    include_str!("../../docs/upgrading/upgrade-0-3.md")
);
page!(
    Upgrade4,
    include_str!("../../docs/upgrading/upgrade-0-4.md")
);
page!(
    Upgrade5,
    include_str!("../../docs/upgrading/upgrade-0-5.md")
);
page!(
    Upgrade6,
    include_str!("../../docs/upgrading/upgrade-0-6.md")
);
page!(
    Upgrade7,
    include_str!("../../docs/upgrading/upgrade-0-7.md")
);
page!(
    Upgrade8,
    include_str!("../../docs/upgrading/upgrade-0-8.md")
);
page!(
    Upgrade9,
    include_str!("../../docs/upgrading/upgrade-0-9.md")
);
page!(
    Upgrade10,
    include_str!("../../docs/upgrading/upgrade-0-10.md")
);
page!(
    Upgrade11,
    include_str!("../../docs/upgrading/upgrade-0-11.md")
);
page!(
    Upgrade12,
    include_str!("../../docs/upgrading/upgrade-0-12.md")
);
page!(
    Upgrade13,
    include_str!("../../docs/upgrading/upgrade-0-13.md")
);
page!(
    Upgrade14,
    include_str!("../../docs/upgrading/upgrade-0-14.md")
);
page!(
    CallsPerCustomer,
    include_str!("../../docs/recipes/calls-per-customer.md")
);
page!(CronJob, include_str!("../../docs/recipes/cron-job.md"));
page!(Debouncing, include_str!("../../docs/recipes/debouncing.md"));
page!(
    ErasingACustomer,
    include_str!("../../docs/recipes/erasing-a-customer.md")
);
page!(
    EveryInstance,
    include_str!("../../docs/recipes/every-instance.md")
);
#[cfg(feature = "brokers")]
page!(Joining, include_str!("../../docs/recipes/joining.md"));
page!(
    MergingRequests,
    include_str!("../../docs/recipes/merging-requests.md")
);
page!(Rebuilding, include_str!("../../docs/recipes/rebuilding.md"));
page!(
    RequestOutcome,
    include_str!("../../docs/recipes/request-outcome.md")
);
page!(
    SeparateBinaries,
    include_str!("../../docs/recipes/separate-binaries.md")
);
page!(
    SplittingAHandler,
    include_str!("../../docs/recipes/splitting-a-handler.md")
);
