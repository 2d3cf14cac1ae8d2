# The worker has the only copy of a lost session, and panics after the session has ended. The loss is reported,
# and the older records are not served.
name: a worker panics after its session is lost
time_limit: 10 s
nodes: 4
node:
  workers: 1
  heavy_workers: 1
  picoseconds_per_nonzero: 100000
  store:
    durability: sync
    latency: 500 us
    lease: 300 ms
    replicas: 0
    replica_lag: 100 ms
sessions:
- name: grid
  system:
    kind: resistor_grid
    side: 4
  method: hybrid
  client:
    reconnects_after: 10 ms
    load_balanced: true
  costs:
    starts_at: 1 ms
    every: 60 ms
    closed_loop: true
    updates: 11
    costs: 1
    entries: 0
    magnitude: 0.1
    unkeyed_every: 3
faults:
- node: 1
  at: 800 ms
  kind: zone_cut
  duration: 150 ms
- at: 937 ms
  kind: worker_panic
expect:
  - { source: node-0, event: session_lost grid, by: 1 s }
  - { source: node-0, event: quantum_failed grid, after: 950 ms, by: 1 s }
  - { source: node-0, event: restore_failed grid, after: 950 ms, by: 1 s }
