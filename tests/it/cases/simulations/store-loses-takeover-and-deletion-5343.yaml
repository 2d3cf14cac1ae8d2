# After store loses latest at 277 ms, no-leaks was violated for the simulation: 1 sessions remain in the store. Once all sessions are removed, nothing of them remains in memory or in the store. Reproduced with 1 of 2 faults and 3 of 4 clients (first, second, third).
name: sessions outgrow their node's memory
time_limit: 60 s
nodes: 4
node:
  cores: 64
  cpu_costs: { factor: 0 }
  workers: 1
  heavy_workers: 1
  picoseconds_per_nonzero: 100000
  memory_limit: 42000
  store:
    durability: sync
    latency: 500 us
    bandwidth: 1000000
    lease: 300 ms
sessions:
- name: first
  system:
    kind: diagonally_dominant
    unknowns: 30
    nonzeros: 120
  method: hybrid
  client:
    reconnects_after: 10 ms
    subscriber_node: 1
    sender_node: 2
  costs:
    starts_at: 1 ms
    every: 40 ms
    closed_loop: true
    updates: 4
    costs: 1
    entries: 0
    magnitude: 0.1
    unkeyed_every: 2
- name: second
  system:
    kind: diagonally_dominant
    unknowns: 30
    nonzeros: 120
  method: hybrid
  client:
    opens_at: 1 ms
    reconnects_after: 20 ms
    load_balanced: true
  costs:
    starts_at: 3 ms
    every: 50 ms
    closed_loop: true
    updates: 5
    costs: 1
    entries: 0
    magnitude: 0.1
- name: third
  system:
    kind: resistor_grid
    side: 5
  method: hybrid
  client:
    opens_at: 2 ms
    reconnects_after: 5 ms
  costs:
    starts_at: 5 ms
    every: 60 ms
    closed_loop: true
    updates: 12
    costs: 1
    entries: 0
    magnitude: 0.1
    burst: 3
faults:
- at: 277 ms
  kind: primary_fails
