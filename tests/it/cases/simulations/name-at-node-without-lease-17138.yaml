# Minimized regression case; run with seed 17138.
# A name is created again while its first owner cannot reach the store.
name: any node serves any session
time_limit: 60 s
nodes: 7
node:
  cores: 64
  cpu_costs: { factor: 0 }
  workers: 1
  heavy_workers: 1
  picoseconds_per_nonzero: 100000
  store:
    durability: sync
    latency: 500 us
    bandwidth: 1000000
    lease: 300 ms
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
    every: 50 ms
    closed_loop: true
    updates: 5
    costs: 1
    entries: 0
    magnitude: 0.1
    unkeyed_every: 2
  named: true
faults:
- node: 3
  at: 134 ms
  kind: store_full
  duration: 484.64 ms
- node: 1
  at: 905 ms
  kind: store_down
  duration: 852.671 ms
- node: 4
  at: 965 ms
  kind: store_loses_all
