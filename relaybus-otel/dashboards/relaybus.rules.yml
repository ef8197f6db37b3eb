# Alerts of relaybus for Prometheus. They need the label `service_name`, and the bus's `backlog_interval`.
groups:
  - name: relaybus
    rules:
      # A handler's gauge can understate the age beyond the count limit. The age of the whole store is exact, so it
      # raises the alert if no handler does.
      - alert: RelayBusBacklogStale
        expr: |
          max by (service_name, messaging_consumer_group_name) (relaybus_handler_oldest_age_seconds) > 300
          or on (service_name) max by (service_name) (relaybus_deliveries_oldest_age_seconds) > 300
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.service_name }}: a delivery{{ with $labels.messaging_consumer_group_name }} of {{ . }}{{ end }} has waited for {{ $value | humanizeDuration }}"
          description: "No worker is claiming the delivery, its handler is paused or too slow, or its ordering key is blocked. Run `relaybus status` to find the cause."

      # `last_over_time` keeps the alert firing during a restart. A service without the gauge falls back on the counter.
      # A counter is born at 1, which `increase` does not see. So a series that was not there 15 minutes ago
      # counts too, unless it is an old one whose whole target was missing then, as after a failed scrape.
      - alert: RelayBusDeadLetters
        expr: |
          max by (service_name, messaging_consumer_group_name) (last_over_time(relaybus_handler_dead[5m])) > 0
          or sum by (service_name, messaging_consumer_group_name) (
            increase(relaybus_deliveries_dead_lettered_total[15m]) > 0
            or (
              relaybus_deliveries_dead_lettered_total > 0
              unless relaybus_deliveries_dead_lettered_total offset 15m
              unless (
                last_over_time(relaybus_deliveries_dead_lettered_total[1d] offset 15m)
                unless on (job, instance) target_info offset 15m
              )
            )
          ) unless on (service_name) last_over_time(relaybus_handler_dead[15m])
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.service_name }}: {{ $labels.messaging_consumer_group_name }} has dead letters"
          description: "The deliveries stay in the dead-letter queue until an operator requeues or discards them. `relaybus dead` lists them, grouped by error."

      # The latency is recorded at every attempt, also of routes, which have no `messaging_process_duration`.
      - alert: RelayBusRetriesRise
        expr: |
          sum by (service_name, messaging_consumer_group_name) (
            rate(relaybus_deliveries_retried_total{error_type!~"RELAYBUS_POSTPONED|RELAYBUS_RATE_LIMITED"}[5m]))
          / sum by (service_name, messaging_consumer_group_name) (rate(relaybus_end_to_end_latency_seconds_count[5m]))
          > 0.2
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.service_name }}: {{ $labels.messaging_consumer_group_name }} fails {{ $value | humanizePercentage }} of its attempts"
          description: "A dependency of the handler is probably failing. Fix it or pause the handler before its deliveries run out of attempts."

      # One failing event among many healthy ones. Its retries can be an hour apart. Born at 1, as the dead letters are.
      - alert: RelayBusDeliveryKeepsFailing
        expr: |
          sum by (service_name, messaging_consumer_group_name) (
            increase(relaybus_deliveries_retried_often_total[65m]) > 0
            or (
              relaybus_deliveries_retried_often_total > 0
              unless relaybus_deliveries_retried_often_total offset 65m
              unless (
                last_over_time(relaybus_deliveries_retried_often_total[1d] offset 65m)
                unless on (job, instance) target_info offset 65m
              )
            )
          )
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.service_name }}: a delivery of {{ $labels.messaging_consumer_group_name }} has failed ten times or more"
          description: "The delivery is still being retried, and blocks its ordering key meanwhile. `relaybus status` names it and its error."

      # Born at 1, as the dead letters are.
      - alert: RelayBusLeaseLost
        expr: |
          sum by (service_name, messaging_consumer_group_name) (
            increase(relaybus_lease_lost_total[15m]) > 0
            or (
              relaybus_lease_lost_total > 0
              unless relaybus_lease_lost_total offset 15m
              unless (
                last_over_time(relaybus_lease_lost_total[1d] offset 15m)
                unless on (job, instance) target_info offset 15m
              )
            )
          )
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.service_name }}: {{ $labels.messaging_consumer_group_name }} lost a lease while it was running"
          description: "The process was frozen or lost its connection to the store. A non-transactional handler may have applied its effects twice."

      - alert: RelayBusStoreFails
        expr: sum by (service_name) (rate(relaybus_failures_total{relaybus_failure_stage!="batch"}[5m])) > 0.1
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.service_name }}: the bus keeps catching errors"
          description: "Check the database, and search the log for `relaybus failure`."

      - alert: RelayBusSilent
        expr: |
          count by (service_name) (last_over_time(relaybus_deliveries_pending[1h]))
          unless count by (service_name) (relaybus_deliveries_pending)
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.service_name }}: no process is reporting the backlog"
          description: "The service's processes are down, have stopped their bus, are not being scraped, or cannot read their store. A stale backlog would go unnoticed."

      # The offset ignores a series of brief problems on different workers, as in a rolling deployment.
      - alert: RelayBusWorkerImpaired
        expr: |
          count by (service_name, relaybus_problem_kind) (
            relaybus_worker_problems > 0 and relaybus_worker_problems offset 1m > 0
          )
        for: 4m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.service_name }}: a worker has a problem of the kind `{{ $labels.relaybus_problem_kind }}`"
          description: "The worker cannot use its store or a broker, or cannot publish a recurring event or a timer. Run `relaybus status`, or see the worker's log."

      - alert: RelayBusHandlerHung
        expr: |
          max by (service_name, messaging_consumer_group_name) (
            relaybus_worker_longest_attempt_seconds > relaybus_worker_attempt_timeout_seconds
          ) > 300
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.service_name }}: an attempt of {{ $labels.messaging_consumer_group_name }} has been running for {{ $value | humanizeDuration }}"
          description: "The attempt occupies a slot and blocks its ordering key. `relaybus status` names the delivery. Stop the attempt, and give the handler a timeout."
