# Minimized regression case; run with seed 3754. The store loses all data while one node is
# partitioned and the owner cannot reach the store. This used to violate
# acknowledged-updates-survive for client/wind/costs: the session was lost with 12 updates that were
# acknowledged as durable.
name: the owner recovers before its session is reported missing
time_limit: 10 s
nodes: 3
node:
  cores: 64
  cpu_costs: { factor: 0 }
  picoseconds_per_nonzero: 100000
  store:
    durability: sync
    latency: 500 us
    lease: 300 ms
  workers: 1
  heavy_workers: 1
sessions:
- name: wind
  node: 2
  system:
    kind: convection_diffusion
    side: 4
    peclet: 10.0
  method: hybrid
  client:
    pause: 30 ms
    reconnects_after: 5 ms
    sender_node: 0
  costs:
    starts_at: 5 ms
    every: 200 ms
    closed_loop: true
    updates: 12
    costs: 1
    entries: 0
    magnitude: 0.1
    burst: 3
faults:
- node: 1
  at: 701 ms
  kind: cut
  duration: 612.732 ms
- node: 2
  at: 704.9 ms
  kind: store_down
  duration: 395.702 ms
- node: 1
  at: 756 ms
  kind: store_loses_all
