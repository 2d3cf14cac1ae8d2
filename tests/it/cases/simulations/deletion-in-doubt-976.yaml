# After store fails over at 700 ms, then zone cut on node-2 at 779 ms for 537 ms, deletions-are-final was violated for client/grid: the client missed a deletion, because node-0 served the session. A deleted session is not served while its deletion exists in the store or on a node with a lease, nor once that node returns. Reproduced with 2 of 11 faults and 1 of 2 clients (grid).
name: names are reused during failovers
time_limit: 10 s
nodes: 3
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
faults:
- at: 700 ms
  kind: store_fails_over
- node: 2
  at: 779 ms
  kind: zone_cut
  duration: 537 ms
