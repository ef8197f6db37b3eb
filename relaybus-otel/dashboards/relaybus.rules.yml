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
          description: "No worker takes it, a broker is away, or its key is held. `relaybus status` says which."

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
          summary: "{{ $labels.service_name }}: deliveries of {{ $labels.messaging_consumer_group_name }} died of {{ $labels.error_type }}"
          description: "They stay until somebody requeues or discards them. `relaybus dead` shows them by their errors."

      # The latency is recorded at every attempt, also of routes, which have no `messaging_process_duration`.
      - alert: RelayBusRetriesRise
        expr: |
          sum by (service_name, messaging_consumer_group_name) (rate(relaybus_deliveries_retried_total[5m]))
          / sum by (service_name, messaging_consumer_group_name) (rate(relaybus_end_to_end_latency_seconds_count[5m]))
          > 0.2
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.service_name }}: {{ $labels.messaging_consumer_group_name }} fails {{ $value | humanizePercentage }} of its attempts"
          description: "Something that it needs is failing. Mend that or pause the handler, before its attempts are used up."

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
          summary: "{{ $labels.service_name }}: {{ $labels.messaging_consumer_group_name }} lost a lease while it ran"
          description: "The process stood still or was cut off from its store. A handler that is not transactional may have taken effect twice."

      - alert: RelayBusStoreFails
        expr: sum by (service_name) (rate(relaybus_failures_total[5m])) > 0.1
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.service_name }}: the bus keeps catching errors"
          description: "Look at the database, and at the lines `relaybus failure` of the log."

      - alert: RelayBusSilent
        expr: |
          count by (service_name) (last_over_time(relaybus_deliveries_pending[1h]))
          unless count by (service_name) (relaybus_deliveries_pending)
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.service_name }}: nobody reports the backlog"
          description: "Its processes are gone, are not scraped, or cannot read their store. A stale backlog would not be noticed."
