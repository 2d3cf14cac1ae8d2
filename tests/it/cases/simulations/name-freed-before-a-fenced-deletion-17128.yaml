# After freeze at 342.4 ms for 893.618 ms, then store fails over at 700 ms for 1.7 s, names-are-stable was violated for client/grid: the client missed the name, because node-2 found no session. Every node resolves a name to the session that was created with it. Reproduced with 2 of 9 faults and 1 of 2 clients (grid).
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
- at: 342.4 ms
  kind: freeze
  duration: 893.618 ms
- node: 0
  at: 700 ms
  kind: store_fails_over
  duration: 1.7 s
