# Two primaries each start epoch 1. The checker used to compare the certificate of one owner with the
# system of the other.
name: systems are replaced during failovers
time_limit: 1 s
nodes: 4
validators: true
node:
  cores: 64
  cpu_costs: { factor: 0 }
  workers: 2
  heavy_workers: 1
  picoseconds_per_nonzero: 100000
  store:
    durability: sync
    latency: 500 us
    lease: 300 ms
    replicas: 0
    replica_lag: 100 ms
sessions:
- name: dominant
  node: 1
  system:
    kind: diagonally_dominant
    unknowns: 30
    nonzeros: 120
  method: hybrid
  client:
    opens_at: 2 ms
    reconnects_after: 20 ms
    load_balanced: true
  costs:
    starts_at: 3 ms
    every: 150 ms
    closed_loop: true
    updates: 4
    costs: 1
    entries: 0
    magnitude: 0.1
    burst: 4
    replace_every: 2
  named: true
  persistent: true
faults:
- at: 100 ms
  kind: partition
  duration: 422.9 ms
- node: 3
  at: 333 ms
  kind: zone_cut
  duration: 485.616 ms
- node: 1
  at: 480 ms
  kind: power_loss
expect:
  - { source: node-1, event: session_restored dominant at version 4 epoch 1, by: 800 ms }
  - { source: node-3, event: session_restored dominant at version 4 epoch 1, by: 800 ms }
