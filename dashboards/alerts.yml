# Prometheus alerting rules for weir: first the symptoms that clients see, then their causes.
# Add this file to `rule_files`, and scrape at least once a minute in a job named `weir`.
groups:
  - name: weir
    rules:
      - alert: WeirSolutionsStale
        expr: weir_oldest_unsettled_update_age_seconds > 10
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Solutions lag behind updates
          description: An update on {{ $labels.instance }} has waited {{ $value | humanizeDuration }} for a settled solution.
          runbook: docs/operations/runbook.md#weirsolutionsstale

      # A draining node responds with 503 by design. The minimum rate keeps a few errors on a quiet
      # server from firing the alert.
      - alert: WeirRequestsFailing
        expr: |
          (
            sum by (job) (
              rate(weir_http_requests_total{status=~"5..", route!~"/health|/api/v1/health|/livez|/metrics"}[5m])
              unless on (job, instance) max_over_time(weir_draining[5m]) == 1
            ) > 0.1
          )
          / sum by (job) (rate(weir_http_requests_total{route!~"/health|/api/v1/health|/livez|/metrics"}[5m]))
          > 0.05
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Requests fail with server errors
          description: "{{ $value | humanizePercentage }} of the HTTP requests fail with a 5xx status."
          runbook: docs/operations/runbook.md#weirrequestsfailing

      # An update on a WebSocket or an NDJSON stream has no HTTP status of its own. The reasons are
      # those for which the server is responsible, except `draining`.
      - alert: WeirUpdatesRejected
        expr: |
          (
            sum by (job) (rate(weir_updates_rejected_total{reason=~"too-many-updates|follower-behind|too-many-sessions|insufficient-memory|busy|store-unavailable|store-full|lease-expired|owner-unreachable|outcome-unknown|internal-error"}[5m]))
            > 0.1
          )
          / (sum by (job) (rate(weir_updates_accepted_total[5m])) + sum by (job) (rate(weir_updates_rejected_total[5m])))
          > 0.05
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: Updates are rejected because of overload or an outage
          description: "{{ $value | humanizePercentage }} of the updates are rejected for reasons that their senders cannot correct."
          runbook: docs/operations/runbook.md#weirupdatesrejected

      - alert: WeirSessionsRejected
        expr: sum by (job) (rate(weir_sessions_rejected_total{reason="overloaded"}[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: New sessions are rejected for lack of capacity
          description: New sessions have been rejected for ten minutes, at the limit on sessions or memory.
          runbook: docs/operations/runbook.md#weirsessionsrejected

      # Jobs in the other lanes are long by nature, and so are their waits.
      - alert: WeirWorkersOverloaded
        expr: |
          histogram_quantile(
            0.9,
            sum by (job, instance, le) (rate(weir_worker_queue_duration_seconds_bucket{lane=~"brief|short"}[5m]))
          ) > 0.01
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Updates wait for a worker
          description: On {{ $labels.instance }}, a tenth of the time slices wait more than {{ $value | humanizeDuration }} for a worker.
          runbook: docs/operations/runbook.md#weirworkersoverloaded

      - alert: WeirNodeDown
        expr: up{job="weir"} == 0 or absent(up{job="weir"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: A node cannot be scraped
          description: Prometheus cannot scrape {{ or $labels.instance "any target in a job named weir" }}.
          runbook: docs/operations/runbook.md#weirnodedown

      - alert: WeirStoreFailing
        expr: weir_store_failing == 1 or weir_lease_expired == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The store is failing
          description: "{{ $labels.instance }} cannot persist updates or renew its lease."
          runbook: docs/operations/runbook.md#weirstorefailing-store_failing

      # A node does not start with these settings, so they have changed or a failover has brought them.
      - alert: WeirStoreUnsafe
        expr: weir_store_unsafe == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Redis can lose acknowledged writes
          description: "{{ $labels.instance }} has found unsafe settings in Redis. `weir status` says what to change."
          runbook: docs/operations/runbook.md#weirstoreunsafe-store_unsafe

      - alert: WeirQuorumLost
        expr: weir_sessions_without_quorum > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Solutions are not being certified
          description: Too few validators sign for {{ $value }} of the sessions on {{ $labels.instance }}.
          runbook: docs/operations/runbook.md#weirquorumlost-quorum_lost

      # `cause` is the name under which the server reports the same event. A restore can fail at
      # startup, before the first scrape, so a counter that is positive when it appears also counts.
      - alert: WeirInternalError
        expr: |
          label_replace(increase(weir_worker_panics_total[5m]) > 0, "cause", "worker_panic", "", "")
          or label_replace(
            sum without (kind) (increase(weir_drift_total{kind=~"untracked_rows|corrupted_rows"}[5m])) > 0,
            "cause", "memory_corruption", "", "")
          or label_replace(
            increase(weir_restore_failures_total[5m]) > 0
            or (weir_restore_failures_total > 0 unless weir_restore_failures_total offset 5m),
            "cause", "restore_failed", "", "")
          or label_replace(increase(weir_sessions_lost_total[5m]) > 0, "cause", "session_lost", "", "")
          or label_replace(increase(weir_store_erasures_total[5m]) > 0, "cause", "store_erased", "", "")
        labels: {severity: critical}
        annotations:
          summary: A worker panicked, or a session's data is corrupt or lost
          description: "{{ $labels.instance }} reported {{ $labels.cause }} in the last five minutes."
          runbook: docs/operations/runbook.md#weirinternalerror

      - alert: WeirTlsCertificateExpiring
        expr: weir_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: The TLS certificate expires in less than 14 days
          description: The certificate of {{ $labels.instance }} {{ if gt $value 0.0 }}expires in {{ $value | humanizeDuration }}{{ else }}has expired{{ end }}.
          runbook: docs/operations/runbook.md#weirtlscertificateexpiring-tls_certificate_expiring
