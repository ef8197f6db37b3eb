# Alerts of relaybus for Prometheus. They need the label `service_name`, and the bus's `backlog_interval`.
groups:
  - name: relaybus
    rules:
      - alert: RelayBusBacklogStale
        expr: max by (service_name) (relaybus_deliveries_oldest_age_seconds) > 300
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.service_name }}: a delivery has waited for {{ $value | humanizeDuration }}"
          description: "No worker is claiming the delivery, a broker is unavailable, or its ordering key is blocked. Run `relaybus status` to find the cause."

      # A counter is born at 1, which `increase` does not see. So a series that was not there 15 minutes ago
      # counts too, unless it is an old one whose whole target was missing then, as after a failed scrape.
      - alert: RelayBusDeadLetters
        expr: |
          sum by (service_name, messaging_consumer_group_name, error_type) (
            increase(relaybus_deliveries_dead_lettered_total[15m]) > 0
            or (
              relaybus_deliveries_dead_lettered_total > 0
              unless relaybus_deliveries_dead_lettered_total offset 15m
              unless (
                last_over_time(relaybus_deliveries_dead_lettered_total[1d] offset 15m)
                unless on (job, instance) target_info offset 15m
              )
            )
          )
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.service_name }}: deliveries of {{ $labels.messaging_consumer_group_name }} were dead-lettered with {{ $labels.error_type }}"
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
          description: "The service's processes are down, are not being scraped, or cannot read their store. A stale backlog would go unnoticed."
