# The session ends while an update of a storm is in doubt. The sender used to wait for another session.
name: session ends with an update in doubt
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
    replicas: 0
    replica_lag: 100 ms
sessions:
- name: replaced
  system:
    kind: resistor_grid
    side: 3
  method: hybrid
  client:
    reconnects_after: 10 ms
  costs:
    starts_at: 5 ms
    every: 150 ms
    updates: 1
    costs: 1
    entries: 0
    magnitude: 0.1
    replace_every: 3
faults:
- node: 1
  at: 14 ms
  kind: store_full
  duration: 21.5 ms
- at: 446 ms
  kind: cost_storm
  duration: 35.3 ms
  session: replaced
  rate: 17
- at: 517 ms
  kind: one_way_partition
  duration: 900 us
- at: 743 ms
  kind: worker_panic
