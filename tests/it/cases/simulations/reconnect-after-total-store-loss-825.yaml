# Minimized regression case; run with seed 825. The owner cannot reach the store, which loses all
# data shortly before the outage ends.
name: the owner reconnects after the store lost all data
time_limit: 1 s
nodes: 3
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
sessions:
- name: plate
  node: 1
  system:
    kind: poisson_2d
    side: 20
  method: hybrid
  client:
    opens_at: 5 ms
    reconnects_after: 5 ms
  costs:
    starts_at: 10 ms
    every: 40 ms
    closed_loop: true
    updates: 4
    costs: 1
    entries: 0
    magnitude: 0.1
faults:
- node: 1
  at: 87 ms
  kind: store_down
  duration: 483.538 ms
- at: 538 ms
  kind: store_loses_all
