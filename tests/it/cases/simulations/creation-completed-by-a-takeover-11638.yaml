# After store hangs on node-2 at 454 ms for 375.3 ms, then store fails over at 700 ms for 1.7 s, then store down on node-1 at 747 ms for 1.13526 s, then restart on node-3 at 2.159 s, deletions-are-final was violated for client/plate: the client missed a deletion, because node-3 served the session. A deleted session is not served while its deletion exists in the store or on a node with a lease, nor once that node returns. Reproduced with 4 of 7 faults and 2 of 2 clients (grid, plate).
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
- node: 2
  at: 454 ms
  kind: store_hangs
  duration: 375.3 ms
- node: 0
  at: 700 ms
  kind: store_fails_over
  duration: 1.7 s
- node: 1
  at: 747 ms
  kind: store_down
  duration: 1.13526 s
- node: 3
  at: 2.159 s
  kind: restart
