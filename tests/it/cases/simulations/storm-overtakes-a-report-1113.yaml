# A storm updates the session before the read that follows a report. The checker used to expect that
# the later version has converged too.
name: storm overtakes a report
time_limit: 20 s
nodes: 2
node:
  workers: 1
  heavy_workers: 1
  picoseconds_per_nonzero: 100000
  store:
    durability: interval
    latency: 500 us
    lease: 300 ms
    replica_lag: 100 ms
sessions:
- name: reported
  node: 1
  system:
    kind: diagonally_dominant
    unknowns: 8
    nonzeros: 24
  method: hybrid
  client:
    reconnects_after: 10 ms
  agents:
    honest: 2
    byzantine: 1
    aggregation: median
    rounds: 2
    every: 120 ms
faults:
- node: 1
  at: 453 ms
  kind: cost_storm
  duration: 193.009 ms
  session: reported
  rate: 270
  costs: 2
  entries: 1
  timeout: 0 s
- node: 1
  at: 569 ms
  kind: store_fails_over
  duration: 16.9 ms
expect:
  - { source: node-1, event: costs_accepted reported, after: 453 ms, by: 569 ms }
