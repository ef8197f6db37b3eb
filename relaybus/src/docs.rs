//! The relaybus manual. Start with the [table of contents](crate::docs::contents).
//!
//! Each module shows one Markdown file from the repository's `docs` directory. The test suite
//! compiles the examples on these pages.

/// Declares a module that shows one page of the manual.
///
/// A page defines its link labels as relative file paths, which do not work in rustdoc. This macro
/// puts `docs_labels.txt`, which defines the same labels as module paths, ahead of the page's text.
/// In Markdown, the first definition of a label takes precedence. A section has its own label,
/// `page#anchor`, and `cargo xtask tidy` checks that both definitions of a label agree.
macro_rules! page {
    ($name:ident, $text:expr) => {
        #[doc = concat!(include_str!("docs_labels.txt"), "\n")]
        #[doc = $text]
        pub mod $name {}
    };
}

page!(contents, include_str!("../docs/README.md"));
page!(installation, include_str!("../docs/installation.md"));
page!(start, include_str!("../docs/start.md"));
page!(concepts, include_str!("../docs/concepts.md"));
page!(comparison, include_str!("../docs/comparison.md"));
page!(publishing, include_str!("../docs/publishing.md"));
page!(handlers, include_str!("../docs/handlers.md"));
page!(subscriptions, include_str!("../docs/subscriptions.md"));
page!(changing, include_str!("../docs/changing.md"));
page!(moving, include_str!("../docs/moving.md"));
page!(jobs, include_str!("../docs/jobs.md"));
page!(scheduling, include_str!("../docs/scheduling.md"));
page!(batches, include_str!("../docs/batches.md"));
page!(rate_limits, include_str!("../docs/rate-limits.md"));
page!(customers, include_str!("../docs/customers.md"));
page!(timers, include_str!("../docs/timers.md"));
page!(recurring, include_str!("../docs/recurring.md"));
page!(data_at_rest, include_str!("../docs/data-at-rest.md"));
page!(testing, include_str!("../docs/testing.md"));
page!(catalogs, include_str!("../docs/catalogs.md"));
page!(brokers, include_str!("../docs/brokers.md"));
page!(kafka, include_str!("../docs/transports/kafka.md"));
page!(rabbitmq, include_str!("../docs/transports/rabbitmq.md"));
page!(nats, include_str!("../docs/transports/nats.md"));
page!(sqlite, include_str!("../docs/stores/sqlite.md"));
page!(postgres, include_str!("../docs/stores/postgres.md"));
page!(clients, include_str!("../docs/stores/clients.md"));
page!(mongodb, include_str!("../docs/stores/mongodb.md"));
page!(
    mongodb_upgrade,
    include_str!("../docs/stores/mongodb-upgrade.md")
);
page!(production, include_str!("../docs/production.md"));
page!(operations, include_str!("../docs/operations.md"));
page!(dashboard, include_str!("../docs/dashboard.md"));
page!(telemetry, include_str!("../docs/telemetry.md"));
page!(troubleshooting, include_str!("../docs/troubleshooting.md"));
page!(tuning, include_str!("../docs/tuning.md"));
page!(upgrading, include_str!("../docs/upgrading.md"));
page!(options, include_str!("../docs/options.md"));
page!(program, include_str!("../docs/program.md"));
page!(macros, include_str!("../docs/macros.md"));
page!(errors, include_str!("../docs/errors.md"));
page!(inside, include_str!("../docs/inside.md"));
page!(
    postgres_failures,
    include_str!("../docs/stores/postgres-failures.md")
);
page!(
    postgres_hosted,
    include_str!("../docs/stores/postgres-hosted.md")
);
page!(postgres_sql, include_str!("../docs/stores/postgres-sql.md"));
page!(worker_failures, include_str!("../docs/worker-failures.md"));
page!(
    ended_transactions,
    include_str!("../docs/ended-transactions.md")
);
page!(
    upgrade_0_2,
    include_str!("../docs/upgrading/upgrade-0-2.md")
);
page!(
    upgrade_0_3,
    include_str!("../docs/upgrading/upgrade-0-3.md")
);
page!(
    upgrade_0_4,
    include_str!("../docs/upgrading/upgrade-0-4.md")
);
page!(
    upgrade_0_5,
    include_str!("../docs/upgrading/upgrade-0-5.md")
);
page!(
    upgrade_0_6,
    include_str!("../docs/upgrading/upgrade-0-6.md")
);
page!(
    upgrade_0_7,
    include_str!("../docs/upgrading/upgrade-0-7.md")
);
page!(
    upgrade_0_8,
    include_str!("../docs/upgrading/upgrade-0-8.md")
);
page!(
    upgrade_0_9,
    include_str!("../docs/upgrading/upgrade-0-9.md")
);
page!(
    upgrade_0_10,
    include_str!("../docs/upgrading/upgrade-0-10.md")
);
page!(
    upgrade_0_11,
    include_str!("../docs/upgrading/upgrade-0-11.md")
);
page!(
    upgrade_0_12,
    include_str!("../docs/upgrading/upgrade-0-12.md")
);
page!(
    upgrade_0_13,
    include_str!("../docs/upgrading/upgrade-0-13.md")
);
page!(
    upgrade_0_14,
    include_str!("../docs/upgrading/upgrade-0-14.md")
);
page!(
    calls_per_customer,
    include_str!("../docs/recipes/calls-per-customer.md")
);
page!(cron_job, include_str!("../docs/recipes/cron-job.md"));
page!(debouncing, include_str!("../docs/recipes/debouncing.md"));
page!(
    erasing_a_customer,
    include_str!("../docs/recipes/erasing-a-customer.md")
);
page!(
    every_instance,
    include_str!("../docs/recipes/every-instance.md")
);
page!(joining, include_str!("../docs/recipes/joining.md"));
page!(
    merging_requests,
    include_str!("../docs/recipes/merging-requests.md")
);
page!(rebuilding, include_str!("../docs/recipes/rebuilding.md"));
page!(
    request_outcome,
    include_str!("../docs/recipes/request-outcome.md")
);
page!(
    separate_binaries,
    include_str!("../docs/recipes/separate-binaries.md")
);
page!(
    splitting_a_handler,
    include_str!("../docs/recipes/splitting-a-handler.md")
);
