# After store fails over at 700 ms for 850 ms, then zone cut on node-3 at 732 ms for 306.3 ms, then store loses all on node-2 at 1.006 s, deletions-are-final was violated for client/grid: the client missed a deletion, because node-3 served the session. A deleted session is not served while its deletion exists in the store or on a node with a lease, nor once that node returns. Reproduced with 3 of 9 faults and 1 of 2 clients (grid).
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
faults:
- node: 0
  at: 700 ms
  kind: store_fails_over
  duration: 850 ms
- node: 3
  at: 732 ms
  kind: zone_cut
  duration: 306.3 ms
- node: 2
  at: 1.006 s
  kind: store_loses_all
