# After crash at 350 ms, then zone cut on node-2 at 398 ms for 149.7 ms, then restart on node-1 at 410 ms, acknowledged-updates-survive was violated for client/grid/costs: update 9 was lost after node-0 had acknowledged it as durable. An update acknowledged as durable is in every later state, despite any crash. Reproduced with 3 of 5 faults and 2 of 2 clients (grid, dominant).
name: systems are replaced during failovers
time_limit: 10 s
nodes: 4
validators: true
node:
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
- name: grid
  system:
    kind: resistor_grid
    side: 4
  method: hybrid
  client:
    reconnects_after: 5 ms
  costs:
    starts_at: 1 ms
    every: 40 ms
    closed_loop: true
    updates: 10
    costs: 1
    entries: 0
    magnitude: 0.1
    replace_every: 3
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
    every: 150 ms
    closed_loop: true
    updates: 5
    costs: 1
    entries: 0
    magnitude: 0.1
    burst: 4
    replace_every: 2
  named: true
  persistent: true
faults:
- node: 0
  at: 350 ms
  kind: crash
- node: 2
  at: 398 ms
  kind: zone_cut
  duration: 149.7 ms
- node: 1
  at: 410 ms
  kind: restart
