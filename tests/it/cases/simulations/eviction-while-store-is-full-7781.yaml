# After store full on node-3 at 38 ms for 84.1 ms, then store loses latest on node-3 at 85 ms, acknowledged-updates-survive was violated for client/first/costs: the session is gone, so update 1 was lost after node-0 had acknowledged it as durable. An update acknowledged as durable is in every later state, despite any crash. Reproduced with 2 of 4 faults and 3 of 4 clients (first, second, third).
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
    updates: 2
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
    updates: 2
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
    updates: 4
    costs: 1
    entries: 0
    magnitude: 0.1
    burst: 3
faults:
- node: 3
  at: 38 ms
  kind: store_full
  duration: 84.1 ms
- node: 3
  at: 85 ms
  kind: primary_fails
