apiVersion: flow-nexus.ruv.io/v1
kind: SolverWorkflow
metadata:
  name: distributed-sublinear-solver
  description: "Distributed matrix solving with real-time streaming"
spec:
  topology: mesh
  agents:
    - name: primary-solver
      type: solver
      replicas: 3
      resources:
        cpu: "2000m"
        memory: "4Gi"
      wasm: true
    - name: verifier
      type: verifier
      replicas: 2
      resources:
        cpu: "500m"
        memory: "1Gi"
    - name: cost-aggregator
      type: coordinator
      replicas: 1
      resources:
        cpu: "1000m"
        memory: "2Gi"
  streaming:
    protocol: ndjson
    compression: gzip
    heartbeat_interval: 15s
    max_session_duration: 1h
  verification:
    enabled: true
    interval: 100
    probe_count: 10
    tolerance: 1e-8
    auto_correction: true
  swarm:
    cost_propagation: true
    consensus_mechanism: byzantine
    fault_tolerance: 0.33
    network_partition_handling: true
  monitoring:
    metrics_endpoint: "/metrics"
    health_check: "/health"
    log_level: "info"
    tracing: true
  authentication:
    type: bearer_token
    flow_nexus_integration: true
  rate_limiting:
    requests_per_hour: 10000
    concurrent_sessions: 100
