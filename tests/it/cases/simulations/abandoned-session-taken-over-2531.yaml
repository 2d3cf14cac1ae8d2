# After store fails over at 700 ms for 1.7 s, then power loss on node-2 at 1.04 s, then store fails over on node-1 at 2.6 s for 21.8 ms, then zone cut on node-1 at 2.771 s for 629.612 ms, acknowledged-updates-survive was violated for client/grid: the client missed the session. An update acknowledged as durable is in every later state, despite any crash. Reproduced with 4 of 11 faults and 2 of 2 clients (grid, plate).
name: names are reused during failovers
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
    side: 3
  method: hybrid
  reuse:
    steps: 28
    every: 50 ms
  persistent: true
- name: plate
  system:
    kind: poisson_2d
    side: 4
  method: bicgstab
  preconditioner: amg
  reuse:
    steps: 16
    every: 90 ms
faults:
- node: 0
  at: 700 ms
  kind: store_fails_over
  duration: 1.7 s
- node: 2
  at: 1.04 s
  kind: power_loss
- node: 1
  at: 2.6 s
  kind: store_fails_over
  duration: 21.8 ms
- node: 1
  at: 2.771 s
  kind: zone_cut
  duration: 629.612 ms
