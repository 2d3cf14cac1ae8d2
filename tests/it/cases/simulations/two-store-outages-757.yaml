# Minimized regression case; run with seed 757. The store loses all data in the short interval
# between two outages of the owner's connection.
name: data loss between two store outages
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
sessions:
- name: grid
  system:
    kind: resistor_grid
    side: 6
  method: hybrid
  client:
    reconnects_after: 5 ms
  costs:
    starts_at: 1 ms
    every: 20 ms
    closed_loop: true
    updates: 21
    costs: 1
    entries: 0
    magnitude: 0.1
faults:
- node: 0
  at: 128 ms
  kind: store_down
  duration: 515.769 ms
- at: 663 ms
  kind: store_loses_all
- node: 0
  at: 702 ms
  kind: store_down
  duration: 513.468 ms
