# After store fails over at 700 ms for 1.7 s, then primary fails at 2.013 s, then store fails over on node-1 at 2.6 s for 700 ms, then zone cut on node-2 at 2.654 s for 855.888 ms, then cut on node-1 at 2.789 s for 916.042 ms, latest-session-has-name was violated for client/plate: the client missed the name, because node-1 found an earlier session. No node resolves a name to an earlier session while the later one's binding exists in the store or on a node with a lease; once that node returns, all resolve it to the later one. Reproduced with 5 of 11 faults and 1 of 2 clients (plate).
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
- at: 2.013 s
  kind: primary_fails
- node: 1
  at: 2.6 s
  kind: store_fails_over
  duration: 700 ms
- node: 2
  at: 2.654 s
  kind: zone_cut
  duration: 855.888 ms
- node: 1
  at: 2.789 s
  kind: cut
  duration: 916.042 ms
