# After store fails over at 700 ms for 1.7 s, then store down at 1.173 s for 267.621 ms, then crash on node-1 at 1.403 s for 356.4 ms, then restart on node-2 at 1.755 s for 17.6 ms, deletions-are-final was violated for client/plate: the client missed a deletion, because node-0 served the session. A deleted session is not served while its deletion exists in the store or on a node with a lease, nor once that node returns. Reproduced with 4 of 6 faults and 1 of 2 clients (plate).
name: names are reused during failovers
time_limit: 10 s
nodes: 3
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
- node: 0
  at: 1.173 s
  kind: store_down
  duration: 267.621 ms
- node: 1
  at: 1.403 s
  kind: crash
  duration: 356.4 ms
- node: 2
  at: 1.755 s
  kind: restart
  duration: 17.6 ms
