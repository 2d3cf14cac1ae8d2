# Node 1 is cut off with the primary, and the name is deleted and created again before node 1 renews its lease.
# It used to read the name without waiting for the replicas, and to find the deleted session.
name: a name is read from a former primary
time_limit: 10 s
nodes: 5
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
  at: 202 ms
  kind: zone_cut
  duration: 92.6 ms
expect:
  - { source: client/plate, event: created plate, after: 202 ms, by: 294 ms }
