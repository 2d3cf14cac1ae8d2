# After store loses latest on node-3 at 352 ms, then store down on node-1 at 359 ms for 446.4 ms, clients-are-served was violated for client/dominant: the client did not finish. Once faults stop, every client finishes within the time limit. Reproduced with 2 of 8 faults and 1 of 3 clients (dominant).
name: any node serves any session
time_limit: 10 s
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
    bandwidth: 1000000
    lease: 300 ms
sessions:
- name: dominant
  node: 1
  system:
    kind: diagonally_dominant
    unknowns: 30
    nonzeros: 120
  method: hybrid
  client:
    opens_at: 2 ms
    reconnects_after: 20 ms
    load_balanced: true
  costs:
    starts_at: 3 ms
    every: 50 ms
    closed_loop: true
    updates: 2
    costs: 1
    entries: 0
    magnitude: 0.1
    unkeyed_every: 2
  named: true
faults:
- node: 3
  at: 352 ms
  kind: primary_fails
- node: 1
  at: 359 ms
  kind: store_down
  duration: 446.4 ms
