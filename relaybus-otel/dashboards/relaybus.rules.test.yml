# For `promtool test rules`. Each case names all alerts that fire; a value stands for a minute.
rule_files: [relaybus.rules.yml]
evaluation_interval: 1m
tests:
  - name: a backlog that grows old, and is drained
    interval: 1m
    input_series:
      - series: 'relaybus_deliveries_oldest_age_seconds{service_name="orders", instance="a"}'
        values: 0+60x15 0x5
    promql_expr_test:
      - { expr: &firing 'count by (alertname, service_name) (ALERTS{alertstate="firing"})', eval_time: 10m, exp_samples: [] }
      - { expr: *firing, eval_time: 11m, exp_samples: [{ labels: '{alertname="RelayBusBacklogStale", service_name="orders"}', value: 1 }] }
      - { expr: *firing, eval_time: 17m, exp_samples: [] }

  - name: two processes that see the same young backlog
    interval: 1m
    input_series:
      - series: 'relaybus_deliveries_oldest_age_seconds{service_name="orders", instance="a"}'
        values: 200x20
      - series: 'relaybus_deliveries_oldest_age_seconds{service_name="orders", instance="b"}'
        values: 200x20
    promql_expr_test:
      - { expr: *firing, eval_time: 20m, exp_samples: [] }

  - name: the first dead letter of a process, and the second
    interval: 1m
    input_series:
      - series: 'relaybus_deliveries_dead_lettered_total{service_name="orders", instance="a"}'
        values: _x20 1x29 2x30
      - series: 'target_info{service_name="orders", instance="a"}'
        values: 1x80
    promql_expr_test:
      - { expr: *firing, eval_time: 19m, exp_samples: [] }
      - { expr: *firing, eval_time: 20m, exp_samples: [{ labels: '{alertname="RelayBusDeadLetters", service_name="orders"}', value: 1 }] }
      - { expr: *firing, eval_time: 34m, exp_samples: [{ labels: '{alertname="RelayBusDeadLetters", service_name="orders"}', value: 1 }] }
      - { expr: *firing, eval_time: 36m, exp_samples: [] }
      - { expr: *firing, eval_time: 50m, exp_samples: [{ labels: '{alertname="RelayBusDeadLetters", service_name="orders"}', value: 1 }] }
      - { expr: *firing, eval_time: 70m, exp_samples: [] }

  - name: a dead letter before the first scrape
    interval: 1m
    input_series:
      - series: 'relaybus_deliveries_dead_lettered_total{service_name="orders", instance="a"}'
        values: _x20 1x10
      - series: 'target_info{service_name="orders", instance="a"}'
        values: _x20 1x10
    promql_expr_test:
      - { expr: *firing, eval_time: 20m, exp_samples: [{ labels: '{alertname="RelayBusDeadLetters", service_name="orders"}', value: 1 }] }

  - name: a dead letter before a restart, and one after it
    interval: 1m
    input_series:
      - series: 'relaybus_deliveries_dead_lettered_total{service_name="orders", instance="a"}'
        values: 1x19 stale _x19 1x10
      - series: 'target_info{service_name="orders", instance="a"}'
        values: 1x19 stale 1x30
    promql_expr_test:
      - { expr: *firing, eval_time: 39m, exp_samples: [] }
      - { expr: *firing, eval_time: 40m, exp_samples: [{ labels: '{alertname="RelayBusDeadLetters", service_name="orders"}', value: 1 }] }

  - name: an old dead letter and scrapes that fail
    interval: 1m
    input_series:
      - series: 'relaybus_deliveries_dead_lettered_total{service_name="orders", instance="a"}'
        values: 1x19 stale _x2 1x30
      - series: 'target_info{service_name="orders", instance="a"}'
        values: 1x19 stale _x2 1x30
    promql_expr_test:
      - { expr: *firing, eval_time: 23m, exp_samples: [] }
      - { expr: *firing, eval_time: 36m, exp_samples: [] }

  - name: a delivery whose retries are an hour apart
    interval: 1m
    input_series:
      - series: 'relaybus_deliveries_retried_often_total{service_name="orders", instance="a"}'
        values: _x20 1x59 2x80
      - series: 'target_info{service_name="orders", instance="a"}'
        values: 1x160
    promql_expr_test:
      - { expr: *firing, eval_time: 19m, exp_samples: [] }
      - { expr: *firing, eval_time: 20m, exp_samples: [{ labels: '{alertname="RelayBusDeliveryKeepsFailing", service_name="orders"}', value: 1 }] }
      - { expr: *firing, eval_time: 79m, exp_samples: [{ labels: '{alertname="RelayBusDeliveryKeepsFailing", service_name="orders"}', value: 1 }] }
      - { expr: *firing, eval_time: 140m, exp_samples: [{ labels: '{alertname="RelayBusDeliveryKeepsFailing", service_name="orders"}', value: 1 }] }
      - { expr: *firing, eval_time: 150m, exp_samples: [] }

  - name: the first lost lease of a process, and the second
    interval: 1m
    input_series:
      - series: 'relaybus_lease_lost_total{service_name="orders", instance="a"}'
        values: _x20 1x29 2x30
      - series: 'target_info{service_name="orders", instance="a"}'
        values: 1x80
    promql_expr_test:
      - { expr: *firing, eval_time: 19m, exp_samples: [] }
      - { expr: *firing, eval_time: 20m, exp_samples: [{ labels: '{alertname="RelayBusLeaseLost", service_name="orders"}', value: 1 }] }
      - { expr: *firing, eval_time: 34m, exp_samples: [{ labels: '{alertname="RelayBusLeaseLost", service_name="orders"}', value: 1 }] }
      - { expr: *firing, eval_time: 36m, exp_samples: [] }
      - { expr: *firing, eval_time: 50m, exp_samples: [{ labels: '{alertname="RelayBusLeaseLost", service_name="orders"}', value: 1 }] }
      - { expr: *firing, eval_time: 70m, exp_samples: [] }

  - name: a lost lease before the first scrape
    interval: 1m
    input_series:
      - series: 'relaybus_lease_lost_total{service_name="orders", instance="a"}'
        values: _x20 1x10
      - series: 'target_info{service_name="orders", instance="a"}'
        values: _x20 1x10
    promql_expr_test:
      - { expr: *firing, eval_time: 20m, exp_samples: [{ labels: '{alertname="RelayBusLeaseLost", service_name="orders"}', value: 1 }] }

  - name: a lost lease before a restart, and one after it
    interval: 1m
    input_series:
      - series: 'relaybus_lease_lost_total{service_name="orders", instance="a"}'
        values: 1x19 stale _x19 1x10
      - series: 'target_info{service_name="orders", instance="a"}'
        values: 1x19 stale 1x30
    promql_expr_test:
      - { expr: *firing, eval_time: 39m, exp_samples: [] }
      - { expr: *firing, eval_time: 40m, exp_samples: [{ labels: '{alertname="RelayBusLeaseLost", service_name="orders"}', value: 1 }] }

  - name: an old lost lease and scrapes that fail
    interval: 1m
    input_series:
      - series: 'relaybus_lease_lost_total{service_name="orders", instance="a"}'
        values: 1x19 stale _x2 1x30
      - series: 'target_info{service_name="orders", instance="a"}'
        values: 1x19 stale _x2 1x30
    promql_expr_test:
      - { expr: *firing, eval_time: 23m, exp_samples: [] }
      - { expr: *firing, eval_time: 36m, exp_samples: [] }

  - name: a handler that fails beside a busy one, and recovers
    interval: 1m
    input_series:
      - series: 'relaybus_deliveries_retried_total{service_name="orders", messaging_consumer_group_name="mail"}'
        values: 0+30x20 600x10
      - series: 'relaybus_end_to_end_latency_seconds_count{service_name="orders", messaging_consumer_group_name="mail"}'
        values: 0+100x31
      - series: 'relaybus_end_to_end_latency_seconds_count{service_name="orders", messaging_consumer_group_name="busy"}'
        values: 0+10000x31
    promql_expr_test:
      - { expr: *firing, eval_time: 10m, exp_samples: [] }
      - { expr: *firing, eval_time: 12m, exp_samples: [{ labels: '{alertname="RelayBusRetriesRise", service_name="orders"}', value: 1 }] }
      - { expr: *firing, eval_time: 30m, exp_samples: [] }

  - name: a handler that meets rate limits does not fail
    interval: 1m
    input_series:
      - series: 'relaybus_deliveries_retried_total{service_name="orders", messaging_consumer_group_name="mail", error_type="RELAYBUS_RATE_LIMITED"}'
        values: 0+30x20
      - series: 'relaybus_end_to_end_latency_seconds_count{service_name="orders", messaging_consumer_group_name="mail"}'
        values: 0+100x20
    promql_expr_test:
      - { expr: *firing, eval_time: 15m, exp_samples: [] }

  - name: a tenth of the attempts fail
    interval: 1m
    input_series:
      - series: 'relaybus_deliveries_retried_total{service_name="orders", instance="a"}'
        values: 0+10x20
      - series: 'relaybus_end_to_end_latency_seconds_count{service_name="orders", instance="a"}'
        values: 0+100x20
    promql_expr_test:
      - { expr: *firing, eval_time: 20m, exp_samples: [] }

  - name: a store that fails, and recovers
    interval: 1m
    input_series:
      - series: 'relaybus_failures_total{service_name="orders", instance="a"}'
        values: 0+12x15 180x10
    promql_expr_test:
      - { expr: *firing, eval_time: 5m, exp_samples: [] }
      - { expr: *firing, eval_time: 12m, exp_samples: [{ labels: '{alertname="RelayBusStoreFails", service_name="orders"}', value: 1 }] }
      - { expr: *firing, eval_time: 25m, exp_samples: [] }

  - name: a failure now and then
    interval: 1m
    input_series:
      - series: 'relaybus_failures_total{service_name="orders", instance="a"}'
        values: 0+2x20
    promql_expr_test:
      - { expr: *firing, eval_time: 20m, exp_samples: [] }

  - name: a service that is gone, and comes back
    interval: 1m
    input_series:
      - series: 'relaybus_deliveries_pending{service_name="orders", instance="a"}'
        values: 0x9 stale _x39 0x5
    promql_expr_test:
      - { expr: *firing, eval_time: 14m, exp_samples: [] }
      - { expr: *firing, eval_time: 15m, exp_samples: [{ labels: '{alertname="RelayBusSilent", service_name="orders"}', value: 1 }] }
      - { expr: *firing, eval_time: 49m, exp_samples: [{ labels: '{alertname="RelayBusSilent", service_name="orders"}', value: 1 }] }
      - { expr: *firing, eval_time: 51m, exp_samples: [] }

  - name: a process that is replaced
    interval: 1m
    input_series:
      - series: 'relaybus_deliveries_pending{service_name="orders", instance="a"}'
        values: 0x9 stale
      - series: 'relaybus_deliveries_pending{service_name="orders", instance="b"}'
        values: _x12 0x20
    promql_expr_test:
      - { expr: *firing, eval_time: 11m, exp_samples: [] }
      - { expr: *firing, eval_time: 20m, exp_samples: [] }

  - name: two stale handlers raise one alert each
    interval: 1m
    input_series:
      - series: 'relaybus_deliveries_oldest_age_seconds{service_name="orders", instance="a"}'
        values: 0+60x15
      - series: 'relaybus_handler_oldest_age_seconds{service_name="orders", messaging_consumer_group_name="mail"}'
        values: 0+60x15
      - series: 'relaybus_handler_oldest_age_seconds{service_name="orders", messaging_consumer_group_name="ship"}'
        values: 0+60x15
    promql_expr_test:
      - { expr: *firing, eval_time: 12m, exp_samples: [{ labels: '{alertname="RelayBusBacklogStale", service_name="orders"}', value: 2 }] }

  - name: a backlog beyond the count limit, whose age the handler's gauge understates
    interval: 1m
    input_series:
      - series: 'relaybus_deliveries_oldest_age_seconds{service_name="orders", instance="a"}'
        values: 0+60x15
      - series: 'relaybus_handler_oldest_age_seconds{service_name="orders", messaging_consumer_group_name="mail"}'
        values: 20x15
    promql_expr_test:
      - { expr: *firing, eval_time: 12m, exp_samples: [{ labels: '{alertname="RelayBusBacklogStale", service_name="orders"}', value: 1 }] }

  - name: a dead letter outlasts a restart, and is requeued
    interval: 1m
    input_series:
      - series: 'relaybus_handler_dead{service_name="orders", instance="a"}'
        values: 1x19 stale
      - series: 'relaybus_handler_dead{service_name="orders", instance="b"}'
        values: _x22 1x17 0x5
    promql_expr_test:
      - { expr: *firing, eval_time: 21m, exp_samples: [{ labels: '{alertname="RelayBusDeadLetters", service_name="orders"}', value: 1 }] }
      - { expr: *firing, eval_time: 39m, exp_samples: [{ labels: '{alertname="RelayBusDeadLetters", service_name="orders"}', value: 1 }] }
      - { expr: *firing, eval_time: 40m, exp_samples: [] }

  - name: a dead letter that is requeued at once
    interval: 1m
    input_series:
      - series: 'relaybus_handler_dead{service_name="orders", instance="a"}'
        values: 0 1 0x5
      - series: 'relaybus_deliveries_dead_lettered_total{service_name="orders", instance="a"}'
        values: _ 1x6
    promql_expr_test:
      - { expr: *firing, eval_time: 1m, exp_samples: [{ labels: '{alertname="RelayBusDeadLetters", service_name="orders"}', value: 1 }] }
      - { expr: *firing, eval_time: 2m, exp_samples: [] }

  - name: a worker has a problem beside a healthy one, and recovers
    interval: 1m
    input_series:
      - series: 'relaybus_worker_problems{service_name="orders", instance="a"}'
        values: 1x19 0x5
      - series: 'relaybus_worker_problems{service_name="orders", instance="b"}'
        values: 0x25
    promql_expr_test:
      - { expr: *firing, eval_time: 4m, exp_samples: [] }
      - { expr: *firing, eval_time: 5m, exp_samples: [{ labels: '{alertname="RelayBusWorkerImpaired", service_name="orders"}', value: 1 }] }
      - { expr: *firing, eval_time: 20m, exp_samples: [] }

  - name: workers have brief problems in turn
    interval: 1m
    input_series:
      - series: 'relaybus_worker_problems{service_name="orders", instance="a"}'
        values: 1 0 1 0 1 0 1 0
      - series: 'relaybus_worker_problems{service_name="orders", instance="b"}'
        values: 0 1 0 1 0 1 0 1
    promql_expr_test:
      - { expr: *firing, eval_time: 7m, exp_samples: [] }

  - name: an attempt without a timeout hangs, and another outlasts its timeout
    interval: 1m
    input_series:
      - series: 'relaybus_worker_longest_attempt_seconds{service_name="orders", messaging_consumer_group_name="mail"}'
        values: 0+60x20 0
      - series: 'relaybus_worker_attempt_timeout_seconds{service_name="orders", messaging_consumer_group_name="mail"}'
        values: 0x21
      - series: 'relaybus_worker_longest_attempt_seconds{service_name="orders", messaging_consumer_group_name="ship"}'
        values: 0+60x20 0
      - series: 'relaybus_worker_attempt_timeout_seconds{service_name="orders", messaging_consumer_group_name="ship"}'
        values: 900x21
    promql_expr_test:
      - { expr: *firing, eval_time: 6m, exp_samples: [] }
      - { expr: *firing, eval_time: 7m, exp_samples: [{ labels: '{alertname="RelayBusHandlerHung", service_name="orders"}', value: 1 }] }
      - { expr: *firing, eval_time: 15m, exp_samples: [{ labels: '{alertname="RelayBusHandlerHung", service_name="orders"}', value: 1 }] }
      - { expr: *firing, eval_time: 17m, exp_samples: [{ labels: '{alertname="RelayBusHandlerHung", service_name="orders"}', value: 2 }] }
      - { expr: *firing, eval_time: 21m, exp_samples: [] }
