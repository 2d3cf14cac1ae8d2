# Node 3 restarts while it cannot renew a lease, and restores a session that node 0 then takes over. Node 3
# used to serve its old state once it had its first lease.
name: a node starts without a lease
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
    replicas: 1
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
- at: 126 ms
  kind: one_way_cut
  peer: 2
  duration: 1.017608 s
- node: 3
  at: 291 ms
  kind: lease_down
  duration: 1.104084 s
- node: 1
  at: 1.219 s
  kind: one_way_cut
  peer: 2
  duration: 746.248 ms
- at: 1.682 s
  kind: power_loss
  duration: 706.084 ms
- node: 3
  at: 2.363 s
  kind: power_loss
  duration: 418.204 ms
- node: 2
  at: 2.474 s
  kind: lease_down
  duration: 412.1 ms
- node: 3
  at: 2.483 s
  kind: lease_down
  duration: 453.694 ms
- node: 1
  at: 2.6 s
  kind: store_fails_over
  duration: 350 ms
expect:
  - { source: node-3, event: session_restored grid, after: 2700 ms, by: 2800 ms }
  - { source: node-0, event: session_restored grid, after: 2800 ms, by: 2900 ms }
  - { source: node-3, event: session_ended grid#6 moved, after: 2900 ms, by: 3 s }
