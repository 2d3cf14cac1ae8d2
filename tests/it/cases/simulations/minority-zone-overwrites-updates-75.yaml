# After store slow on node-1 at 1.037 s for 6.5 ms, then zone cut on node-6 at 1.19 s for 237.7 ms, acknowledged-updates-survive was violated for client/dominant/costs: 0 unkeyed updates were applied in row 5, expected 1 to 1. An update acknowledged as durable is in every later state, despite any crash. Reproduced with 2 of 7 faults and 1 of 3 clients (dominant).
name: any node serves any session
time_limit: 120 s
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
    every: 50 ms
    closed_loop: true
    updates: 14
    costs: 1
    entries: 0
    magnitude: 0.1
    unkeyed_every: 2
  named: true
faults:
- node: 1
  at: 1.037 s
  kind: store_slow
  duration: 6.5 ms
- node: 6
  at: 1.19 s
  kind: zone_cut
  duration: 237.7 ms
