# Minimized regression case; run with seed 1367. The store loses its latest writes, and the owner
# crashes 2.3 ms later.
name: the owner crashes while rewriting lost data
time_limit: 10 s
nodes: 3
node:
  cores: 64
  cpu_costs: { factor: 0 }
  picoseconds_per_nonzero: 100000
  store:
    durability: sync
    latency: 500 us
    lease: 300 ms
  workers: 1
  heavy_workers: 1
sessions:
- name: grid
  system:
    kind: resistor_grid
    side: 5
  method: hybrid
  client:
    subscriber_node: 1
    reconnects_after: 10 ms
    sender_node: 2
  costs:
    starts_at: 1 ms
    every: 40 ms
    closed_loop: true
    updates: 14
    costs: 1
    entries: 0
    magnitude: 0.1
    unkeyed_every: 1
faults:
- node: 2
  at: 1.098 s
  kind: primary_fails
- at: 1.1003 s
  kind: crash
