# After store fails over at 402 ms, then zone cut on node-1 at 674 ms for 1.18971 s, then store hangs on node-3 at 755 ms for 542.526 ms, then store loses all at 1.396 s, then crash at 1.612 s, then store fails over on node-2 at 2.055 s for 254.3 ms, then crash at 2.239 s, deletions-are-final was violated for client/plate: the client missed a deletion, because node-3 served the session. A deleted session is not served while its deletion exists in the store or on a node with a lease, nor once that node returns. Reproduced with 7 of 11 faults and 2 of 2 clients (grid, plate).
name: names are reused during failovers
time_limit: 10 s
nodes: 4
node:
  cores: 64
  cpu_costs: { factor: 0 }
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
- at: 402 ms
  kind: store_fails_over
- node: 1
  at: 674 ms
  kind: zone_cut
  duration: 1.18971 s
- node: 3
  at: 755 ms
  kind: store_hangs
  duration: 542.526 ms
- at: 1.396 s
  kind: store_loses_all
- at: 1.612 s
  kind: crash
- node: 2
  at: 2.055 s
  kind: store_fails_over
  duration: 254.3 ms
- at: 2.239 s
  kind: crash
