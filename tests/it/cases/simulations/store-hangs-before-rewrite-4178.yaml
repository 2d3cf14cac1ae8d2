# The store loses everything and then hangs, and the owner crashes 8 ms after the hang. The checker used
# to count the hang as time in which the owner could have rewritten the session.
name: store hangs before rewrite
time_limit: 20 s
nodes: 3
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
- name: grid
  system:
    kind: resistor_grid
    side: 4
  method: hybrid
  client:
    reconnects_after: 10 ms
    load_balanced: true
  costs:
    starts_at: 5 ms
    every: 100 ms
    updates: 4
    costs: 1
    entries: 0
    magnitude: 0.1
    unkeyed_every: 4
faults:
- at: 219 ms
  kind: store_loses_all
- at: 250 ms
  kind: store_hangs
  duration: 492.785 ms
- at: 751 ms
  kind: crash
