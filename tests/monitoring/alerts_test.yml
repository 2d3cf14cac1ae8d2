# Tests for `promtool test rules`. Series have one sample per minute, and `a+bxn` is a, a + b, …,
# a + n·b. A case that must not fire an alert checks its whole duration, not just the end.
rule_files: [../../dashboards/alerts.yml]
evaluation_interval: 1m

tests:
  - name: No alert fires on an idle server
    interval: 1m
    input_series:
      - {series: 'up{job="weir", instance="a"}', values: 1x30}
      - {series: 'weir_oldest_unsettled_update_age_seconds{job="weir", instance="a"}', values: 0x30}
      - {series: 'weir_http_requests_total{job="weir", instance="a", route="/metrics", method="GET", status="200"}', values: 0+4x30}
      - {series: 'weir_http_requests_total{job="weir", instance="a", route="/health", method="GET", status="200"}', values: 0+12x30}
      - {series: 'weir_updates_accepted_total{job="weir", instance="a"}', values: 0x30}
      - {series: 'weir_updates_rejected_total{job="weir", instance="a", reason="too-many-updates"}', values: 0x30}
      - {series: 'weir_sessions_rejected_total{job="weir", instance="a", reason="overloaded"}', values: 0x30}
      - {series: 'weir_draining{job="weir", instance="a"}', values: 0x30}
      - {series: 'weir_store_failing{job="weir", instance="a"}', values: 0x30}
      - {series: 'weir_lease_expired{job="weir", instance="a"}', values: 0x30}
      - {series: 'weir_sessions_without_quorum{job="weir", instance="a"}', values: 0x30}
      - {series: 'weir_worker_panics_total{job="weir", instance="a"}', values: 0x30}
      - {series: 'weir_restore_failures_total{job="weir", instance="a"}', values: 0x30}
      - {series: 'weir_drift_total{job="weir", instance="a", kind="corrupted_rows"}', values: 0x30}
      - {series: 'weir_tls_certificate_expiry_timestamp_seconds{job="weir", instance="a"}', values: 7776000x30}
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[1h])
        eval_time: 30m
        exp_samples: []

  - name: No alert fires during a rolling restart
    interval: 1m
    input_series:
      - {series: 'up{job="weir", instance="a"}', values: 1x4 1 0 1x23}
      - {series: 'weir_draining{job="weir", instance="a"}', values: 0x4 1 stale 0x23}
      - {series: 'weir_http_requests_total{job="weir", instance="a", route="/api/v1/sessions/{id}/costs", method="POST", status="200"}', values: 0+600x4 2400 stale 0+600x23}
      - {series: 'weir_http_requests_total{job="weir", instance="a", route="/api/v1/sessions/{id}/costs", method="POST", status="503"}', values: _x4 1 600 stale}
      - {series: 'weir_updates_accepted_total{job="weir", instance="a"}', values: 0+600x4 2400 stale 0+600x23}
      - {series: 'weir_updates_rejected_total{job="weir", instance="a", reason="draining"}', values: 0x4 600 stale 0x23}
      - {series: 'weir_updates_rejected_total{job="weir", instance="a", reason="outcome-unknown"}', values: 0x4 10 stale 0x23}
      - {series: 'weir_sessions_rejected_total{job="weir", instance="a", reason="draining"}', values: 0x4 60 stale 0x23}
      - {series: 'weir_oldest_unsettled_update_age_seconds{job="weir", instance="a"}', values: 0x4 0 stale 20 0x22}
      - {series: 'weir_sessions_without_quorum{job="weir", instance="a"}', values: 0x4 2 stale 0x23}
      - {series: 'up{job="weir", instance="b"}', values: 1x8 1 0 1x19}
      - {series: 'weir_draining{job="weir", instance="b"}', values: 0x8 1 stale 0x19}
      - {series: 'weir_http_requests_total{job="weir", instance="b", route="/api/v1/sessions/{id}/costs", method="POST", status="200"}', values: 0+600x8 4800 stale 0+600x19}
      - {series: 'weir_http_requests_total{job="weir", instance="b", route="/api/v1/sessions/{id}/costs", method="POST", status="503"}', values: _x8 1 600 stale}
      - {series: 'weir_updates_accepted_total{job="weir", instance="b"}', values: 0+600x8 4800 stale 0+600x19}
      - {series: 'weir_updates_rejected_total{job="weir", instance="b", reason="draining"}', values: 0x8 600 stale 0x19}
      - {series: 'weir_updates_rejected_total{job="weir", instance="b", reason="outcome-unknown"}', values: 0x8 10 stale 0x19}
      - {series: 'weir_sessions_rejected_total{job="weir", instance="b", reason="draining"}', values: 0x8 60 stale 0x19}
      - {series: 'weir_oldest_unsettled_update_age_seconds{job="weir", instance="b"}', values: 0x8 0 stale 20 0x18}
      - {series: 'weir_sessions_without_quorum{job="weir", instance="b"}', values: 0x8 2 stale 0x19}
      - {series: 'up{job="weir", instance="c"}', values: 1x12 1 0 1x15}
      - {series: 'weir_draining{job="weir", instance="c"}', values: 0x12 1 stale 0x15}
      - {series: 'weir_http_requests_total{job="weir", instance="c", route="/api/v1/sessions/{id}/costs", method="POST", status="200"}', values: 0+600x12 7200 stale 0+600x15}
      - {series: 'weir_http_requests_total{job="weir", instance="c", route="/api/v1/sessions/{id}/costs", method="POST", status="503"}', values: _x12 1 600 stale}
      - {series: 'weir_updates_accepted_total{job="weir", instance="c"}', values: 0+600x12 7200 stale 0+600x15}
      - {series: 'weir_updates_rejected_total{job="weir", instance="c", reason="draining"}', values: 0x12 600 stale 0x15}
      - {series: 'weir_updates_rejected_total{job="weir", instance="c", reason="outcome-unknown"}', values: 0x12 10 stale 0x15}
      - {series: 'weir_sessions_rejected_total{job="weir", instance="c", reason="draining"}', values: 0x12 60 stale 0x15}
      - {series: 'weir_oldest_unsettled_update_age_seconds{job="weir", instance="c"}', values: 0x12 0 stale 20 0x14}
      - {series: 'weir_sessions_without_quorum{job="weir", instance="c"}', values: 0x12 2 stale 0x15}
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[1h])
        eval_time: 30m
        exp_samples: []

  - name: WeirSolutionsStale fires when an update does not settle
    interval: 1m
    input_series:
      - {series: 'weir_oldest_unsettled_update_age_seconds{job="weir", instance="a"}', values: 0+60x30}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing", alertname="WeirSolutionsStale"}
        eval_time: 6m
        exp_samples:
          - {value: 1, labels: 'ALERTS{alertstate="firing", alertname="WeirSolutionsStale", job="weir", instance="a", severity="critical"}'}

  - name: WeirSolutionsStale does not fire when a long solve finishes
    interval: 1m
    input_series:
      - {series: 'weir_oldest_unsettled_update_age_seconds{job="weir", instance="a"}', values: 0 60 120 180 0.5x26}
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing", alertname="WeirSolutionsStale"}[1h])
        eval_time: 30m
        exp_samples: []

  - name: WeirRequestsFailing fires when a tenth of the requests fail
    interval: 1m
    input_series:
      - {series: 'weir_http_requests_total{job="weir", instance="a", route="/api/v1/sessions/{id}/costs", method="POST", status="200"}', values: 0+540x30}
      - {series: 'weir_http_requests_total{job="weir", instance="a", route="/api/v1/sessions/{id}/costs", method="POST", status="500"}', values: 0+60x30}
      - {series: 'weir_draining{job="weir", instance="a"}', values: 0x30}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing", alertname="WeirRequestsFailing"}
        eval_time: 10m
        exp_samples:
          - {value: 1, labels: 'ALERTS{alertstate="firing", alertname="WeirRequestsFailing", job="weir", severity="critical"}'}

  - name: WeirRequestsFailing does not fire for client errors, health checks or 1% of the requests
    interval: 1m
    input_series:
      - {series: 'weir_http_requests_total{job="weir", instance="a", route="/api/v1/sessions/{id}/costs", method="POST", status="200"}', values: 0+5340x30}
      - {series: 'weir_http_requests_total{job="weir", instance="a", route="/api/v1/sessions/{id}/costs", method="POST", status="422"}', values: 0+600x30}
      - {series: 'weir_http_requests_total{job="weir", instance="a", route="/api/v1/sessions/{id}/costs", method="POST", status="503"}', values: 0+60x30}
      - {series: 'weir_http_requests_total{job="weir", instance="a", route="/health", method="GET", status="503"}', values: 0+600x30}
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing", alertname="WeirRequestsFailing"}[1h])
        eval_time: 30m
        exp_samples: []

  - name: WeirRequestsFailing does not fire for one error per minute on a quiet server
    interval: 1m
    input_series:
      - {series: 'weir_http_requests_total{job="weir", instance="a", route="/api/v1/sessions/{id}/costs", method="POST", status="500"}', values: 0+1x30}
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing", alertname="WeirRequestsFailing"}[1h])
        eval_time: 30m
        exp_samples: []

  - name: WeirUpdatesRejected fires when every update is rejected
    interval: 1m
    input_series:
      - {series: 'weir_updates_accepted_total{job="weir", instance="a"}', values: 0x30}
      - {series: 'weir_updates_rejected_total{job="weir", instance="a", reason="lease-expired"}', values: 0+60x30}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing", alertname="WeirUpdatesRejected"}
        eval_time: 15m
        exp_samples:
          - {value: 1, labels: 'ALERTS{alertstate="firing", alertname="WeirUpdatesRejected", job="weir", severity="critical"}'}

  - name: WeirUpdatesRejected fires when the store is full
    interval: 1m
    input_series:
      - {series: 'weir_updates_accepted_total{job="weir", instance="a"}', values: 0x30}
      - {series: 'weir_updates_rejected_total{job="weir", instance="a", reason="store-full"}', values: 0+60x30}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing", alertname="WeirUpdatesRejected"}
        eval_time: 15m
        exp_samples:
          - {value: 1, labels: 'ALERTS{alertstate="firing", alertname="WeirUpdatesRejected", job="weir", severity="critical"}'}

  - name: WeirUpdatesRejected does not fire for invalid updates or occasional backpressure
    interval: 1m
    input_series:
      - {series: 'weir_updates_accepted_total{job="weir", instance="a"}', values: 0+6000x30}
      - {series: 'weir_updates_rejected_total{job="weir", instance="a", reason="invalid-costs"}', values: 0+6000x30}
      - {series: 'weir_updates_rejected_total{job="weir", instance="a", reason="too-many-updates"}', values: 0+60x30}
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing", alertname="WeirUpdatesRejected"}[1h])
        eval_time: 30m
        exp_samples: []

  - name: WeirSessionsRejected fires when the server stays full
    interval: 1m
    input_series:
      - {series: 'weir_sessions_rejected_total{job="weir", instance="a", reason="overloaded"}', values: 0+1x30}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing", alertname="WeirSessionsRejected"}
        eval_time: 15m
        exp_samples:
          - {value: 1, labels: 'ALERTS{alertstate="firing", alertname="WeirSessionsRejected", job="weir", severity="warning"}'}

  - name: WeirSessionsRejected does not fire for one burst, or while draining
    interval: 1m
    input_series:
      - {series: 'weir_sessions_rejected_total{job="weir", instance="a", reason="overloaded"}', values: 0x4 500x25}
      - {series: 'weir_sessions_rejected_total{job="weir", instance="a", reason="draining"}', values: 0+60x30}
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing", alertname="WeirSessionsRejected"}[1h])
        eval_time: 30m
        exp_samples: []

  - name: WeirWorkersOverloaded fires when half of the time slices wait long
    interval: 1m
    input_series:
      - {series: 'weir_worker_queue_duration_seconds_bucket{job="weir", instance="a", lane="short", le="0.01"}', values: 0+3000x30}
      - {series: 'weir_worker_queue_duration_seconds_bucket{job="weir", instance="a", lane="short", le="0.25"}', values: 0+6000x30}
      - {series: 'weir_worker_queue_duration_seconds_bucket{job="weir", instance="a", lane="short", le="+Inf"}', values: 0+6000x30}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing", alertname="WeirWorkersOverloaded"}
        eval_time: 15m
        exp_samples:
          - {value: 1, labels: 'ALERTS{alertstate="firing", alertname="WeirWorkersOverloaded", job="weir", instance="a", severity="warning"}'}

  - name: WeirWorkersOverloaded does not fire for occasional waits, or for waiting setups
    interval: 1m
    input_series:
      - {series: 'weir_worker_queue_duration_seconds_bucket{job="weir", instance="a", lane="short", le="0.01"}', values: 0+570x30}
      - {series: 'weir_worker_queue_duration_seconds_bucket{job="weir", instance="a", lane="short", le="0.25"}', values: 0+600x30}
      - {series: 'weir_worker_queue_duration_seconds_bucket{job="weir", instance="a", lane="short", le="+Inf"}', values: 0+600x30}
      - {series: 'weir_worker_queue_duration_seconds_bucket{job="weir", instance="a", lane="setup", le="0.01"}', values: 0+0x30}
      - {series: 'weir_worker_queue_duration_seconds_bucket{job="weir", instance="a", lane="setup", le="0.25"}', values: 0+600x30}
      - {series: 'weir_worker_queue_duration_seconds_bucket{job="weir", instance="a", lane="setup", le="+Inf"}', values: 0+600x30}
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing", alertname="WeirWorkersOverloaded"}[1h])
        eval_time: 30m
        exp_samples: []

  - name: WeirNodeDown fires for the node that is down
    interval: 1m
    input_series:
      - {series: 'up{job="weir", instance="a"}', values: 1 0x29}
      - {series: 'up{job="weir", instance="b"}', values: 1x30}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing", alertname="WeirNodeDown"}
        eval_time: 6m
        exp_samples:
          - {value: 1, labels: 'ALERTS{alertstate="firing", alertname="WeirNodeDown", job="weir", instance="a", severity="critical"}'}

  - name: WeirNodeDown fires when no target is left
    interval: 1m
    input_series:
      - {series: 'up{job="weir", instance="a"}', values: 1 stale}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing", alertname="WeirNodeDown"}
        eval_time: 6m
        exp_samples:
          - {value: 1, labels: 'ALERTS{alertstate="firing", alertname="WeirNodeDown", job="weir", severity="critical"}'}

  - name: WeirNodeDown does not fire for a restart that takes three minutes
    interval: 1m
    input_series:
      - {series: 'up{job="weir", instance="a"}', values: 1 0 0 0 1x26}
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing", alertname="WeirNodeDown"}[1h])
        eval_time: 30m
        exp_samples: []

  - name: WeirStoreFailing fires for a failing store or an expired lease
    interval: 1m
    input_series:
      - {series: 'weir_store_failing{job="weir", instance="a"}', values: 0 1x29}
      - {series: 'weir_lease_expired{job="weir", instance="a"}', values: 0x30}
      - {series: 'weir_store_failing{job="weir", instance="b"}', values: 0x30}
      - {series: 'weir_lease_expired{job="weir", instance="b"}', values: 0 1x29}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing", alertname="WeirStoreFailing"}
        eval_time: 3m
        exp_samples:
          - {value: 1, labels: 'ALERTS{alertstate="firing", alertname="WeirStoreFailing", job="weir", instance="a", severity="critical"}'}
          - {value: 1, labels: 'ALERTS{alertstate="firing", alertname="WeirStoreFailing", job="weir", instance="b", severity="critical"}'}

  - name: WeirStoreUnsafe fires for unsafe settings that stay
    interval: 1m
    input_series:
      - {series: 'weir_store_unsafe{job="weir", instance="a"}', values: 0 1x29}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing", alertname="WeirStoreUnsafe"}
        eval_time: 3m
        exp_samples:
          - {value: 1, labels: 'ALERTS{alertstate="firing", alertname="WeirStoreUnsafe", job="weir", instance="a", severity="critical"}'}

  - name: WeirStoreUnsafe does not fire while a setting is being changed
    interval: 1m
    input_series:
      - {series: 'weir_store_unsafe{job="weir", instance="a"}', values: 0 1 0x28}
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing", alertname="WeirStoreUnsafe"}[1h])
        eval_time: 30m
        exp_samples: []

  - name: WeirStoreFailing does not fire for a brief outage
    interval: 1m
    input_series:
      - {series: 'weir_store_failing{job="weir", instance="a"}', values: 0 1 0x28}
      - {series: 'weir_lease_expired{job="weir", instance="a"}', values: 0 1 0x28}
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing", alertname="WeirStoreFailing"}[1h])
        eval_time: 30m
        exp_samples: []

  - name: WeirQuorumLost fires when a session stays uncertified
    interval: 1m
    input_series:
      - {series: 'weir_sessions_without_quorum{job="weir", instance="a"}', values: 0 1x29}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing", alertname="WeirQuorumLost"}
        eval_time: 6m
        exp_samples:
          - {value: 1, labels: 'ALERTS{alertstate="firing", alertname="WeirQuorumLost", job="weir", instance="a", severity="critical"}'}

  - name: WeirQuorumLost does not fire while a validator restarts
    interval: 1m
    input_series:
      - {series: 'weir_sessions_without_quorum{job="weir", instance="a"}', values: 0 3 3 0x27}
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing", alertname="WeirQuorumLost"}[1h])
        eval_time: 30m
        exp_samples: []

  - name: WeirInternalError fires once for each cause
    interval: 1m
    input_series:
      - {series: 'weir_worker_panics_total{job="weir", instance="a"}', values: 0x9 1x20}
      - {series: 'weir_drift_total{job="weir", instance="a", kind="untracked_rows"}', values: 0x9 1x20}
      - {series: 'weir_drift_total{job="weir", instance="a", kind="corrupted_rows"}', values: 0x9 1x20}
      - {series: 'weir_restore_failures_total{job="weir", instance="a"}', values: 0x9 1x20}
      - {series: 'weir_sessions_lost_total{job="weir", instance="a"}', values: 0x9 1x20}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing", alertname="WeirInternalError"}
        eval_time: 10m
        exp_samples:
          - {value: 1, labels: 'ALERTS{alertstate="firing", alertname="WeirInternalError", job="weir", instance="a", cause="worker_panic", severity="critical"}'}
          - {value: 1, labels: 'ALERTS{alertstate="firing", alertname="WeirInternalError", job="weir", instance="a", cause="memory_corruption", severity="critical"}'}
          - {value: 1, labels: 'ALERTS{alertstate="firing", alertname="WeirInternalError", job="weir", instance="a", cause="session_lost", severity="critical"}'}
          - {value: 1, labels: 'ALERTS{alertstate="firing", alertname="WeirInternalError", job="weir", instance="a", cause="restore_failed", severity="critical"}'}

  - name: WeirInternalError fires for a restore that failed before the first scrape
    interval: 1m
    input_series:
      - {series: 'weir_restore_failures_total{job="weir", instance="a"}', values: _x10 1x20}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing", alertname="WeirInternalError"}
        eval_time: 11m
        exp_samples:
          - {value: 1, labels: 'ALERTS{alertstate="firing", alertname="WeirInternalError", job="weir", instance="a", cause="restore_failed", severity="critical"}'}

  - name: WeirInternalError does not fire for numerical drift, or for an old panic and a restart
    interval: 1m
    input_series:
      - {series: 'weir_drift_total{job="weir", instance="a", kind="residual_gap"}', values: 0+5x30}
      - {series: 'weir_worker_panics_total{job="weir", instance="a"}', values: 3x9 0x20}
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing", alertname="WeirInternalError"}[1h])
        eval_time: 30m
        exp_samples: []

  - name: WeirTlsCertificateExpiring fires 13 days before the expiry
    interval: 1m
    input_series:
      - {series: 'weir_tls_certificate_expiry_timestamp_seconds{job="weir", instance="a"}', values: 1123200x30}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing", alertname="WeirTlsCertificateExpiring"}
        eval_time: 1m
        exp_samples:
          - {value: 1, labels: 'ALERTS{alertstate="firing", alertname="WeirTlsCertificateExpiring", job="weir", instance="a", severity="warning"}'}

  - name: WeirTlsCertificateExpiring does not fire 15 days before the expiry, or without TLS
    interval: 1m
    input_series:
      - {series: 'weir_tls_certificate_expiry_timestamp_seconds{job="weir", instance="a"}', values: 1296000x30}
      - {series: 'up{job="weir", instance="b"}', values: 1x30}
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing", alertname="WeirTlsCertificateExpiring"}[1h])
        eval_time: 30m
        exp_samples: []
