# A name is used again on the new primary while a node that is cut off still has its lease. That node
# used to resolve the name from the former primary, although its renewals were failing.
name: a partition loses nothing
time_limit: 60 s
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
- node: 2
  at: 341 ms
  kind: zone_cut
  duration: 232.463 ms
