# A frozen owner resumes after a takeover and an erasure, and cannot renew its lease. It used to
# acknowledge its pending update as durable, which the real owner then overruled.
name: sessions survive node failures
time_limit: 10 s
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
    replicas: 0
    replica_lag: 100 ms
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
    updates: 8
    costs: 1
    entries: 0
    magnitude: 0.1
faults:
- node: 1
  at: 283 ms
  kind: freeze
  duration: 794.775 ms
- node: 0
  at: 702 ms
  kind: store_down
  duration: 590.359 ms
- node: 1
  at: 860 ms
  kind: lease_down
  duration: 221.7 ms
- node: 1
  at: 901 ms
  kind: store_loses_all
