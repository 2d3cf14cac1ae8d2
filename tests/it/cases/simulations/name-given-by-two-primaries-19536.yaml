# After store loses all on node-1 at 32 ms, then lease down on node-2 at 327 ms for 524.961 ms, then zone cut on node-2 at 691 ms for 740.046 ms, names-are-stable was violated for client/wind/costs: node-0 resolved `wind` to another session. Every node resolves a name to the session that was created with it. Reproduced with 3 of 9 faults and 1 of 3 clients (wind).
name: any node serves any session
time_limit: 10 s
nodes: 3
node:
  workers: 1
  heavy_workers: 1
  picoseconds_per_nonzero: 100000
  store:
    durability: sync
    latency: 500 us
    bandwidth: 1000000
    lease: 300 ms
    replicas: 0
    replica_lag: 100 ms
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
    updates: 7
    costs: 1
    entries: 0
    magnitude: 0.1
    burst: 3
  named: true
  persistent: true
faults:
- node: 1
  at: 32 ms
  kind: store_loses_all
- node: 2
  at: 327 ms
  kind: lease_down
  duration: 524.961 ms
- node: 2
  at: 691 ms
  kind: zone_cut
  duration: 740.046 ms
