# After zone cut on node-4 at 18 ms for 785.39 ms, names-are-stable was violated for client/plate: the client missed the name, because node-4 found a new session. Every node resolves a name to the session that was created with it. Reproduced with 1 of 5 faults and 1 of 3 clients (plate).
name: a partition loses nothing
time_limit: 120 s
nodes: 5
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
- node: 4
  at: 18 ms
  kind: zone_cut
  duration: 785.39 ms
