# Node 1 takes the session over on an isolated primary. On the other one, node 3 issues the version that node 1
# has inherited a second time, for another update. Node 1 used to take the equal number for its own version.
name: an inherited version is issued again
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
    updates: 6
    costs: 1
    entries: 0
    magnitude: 0.1
    unkeyed_every: 3
faults:
- node: 3
  at: 104 ms
  kind: primary_fails
- node: 2
  at: 166 ms
  kind: restart
  duration: 461.179 ms
- node: 2
  at: 271 ms
  kind: store_full
  duration: 485.55 ms
- node: 3
  at: 667 ms
  kind: restart
  duration: 100.7 ms
- node: 1
  at: 800 ms
  kind: zone_cut
  duration: 600 ms
- at: 1.152 s
  kind: cost_storm
  duration: 26.1 ms
  session: grid
  rate: 34
  timeout: 0 s
expect:
  - { source: node-3, event: costs_accepted grid 1 up to version 20000000001, after: 1100 ms, by: 1200 ms }
  - { source: node-1, event: session_lost grid, after: 1300 ms, by: 1500 ms }
