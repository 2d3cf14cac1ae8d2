# A failover brings back a session that node 1 has deleted, without its last update. Node 1 used to serve it.
name: a failover undoes a deletion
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
    kind: resistor_grid
    side: 3
  method: hybrid
  reuse:
    steps: 20
    every: 70 ms
  persistent: true
faults:
- node: 1
  at: 173 ms
  kind: store_fails_over
  duration: 206.061 ms
- at: 450 ms
  kind: primary_fails
expect:
  - { source: node-1, event: restore_failed plate, after: 450 ms, by: 500 ms }
  - { source: client/plate, event: deleted a damaged session, after: 450 ms, by: 500 ms }
