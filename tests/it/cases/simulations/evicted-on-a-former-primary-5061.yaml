# After zone cut on node-2 at 498 ms for 400.127 ms, then store loses all at 990 ms, acknowledged-updates-survive was violated for client/second/costs: the session is gone, so update 4 was lost after node-0 had acknowledged it as durable. An update acknowledged as durable is in every later state, despite any crash. Reproduced with 2 of 6 faults and 3 of 4 clients (first, second, fourth).
name: sessions outgrow their node's memory
time_limit: 10 s
nodes: 4
node:
  workers: 1
  heavy_workers: 1
  picoseconds_per_nonzero: 100000
  memory_limit: 46000
  store:
    durability: sync
    latency: 500 us
    bandwidth: 1000000
    lease: 300 ms
    replicas: 0
    replica_lag: 100 ms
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
    updates: 8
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
  named: true
  persistent: true
- name: fourth
  system:
    kind: convection_diffusion
    side: 5
    peclet: 10.0
  method: hybrid
  client:
    opens_at: 3 ms
    reconnects_after: 5 ms
    sender_node: 3
  costs:
    starts_at: 7 ms
    every: 70 ms
    closed_loop: true
    updates: 3
    costs: 1
    entries: 0
    magnitude: 0.1
    unkeyed_every: 3
  named: true
faults:
- node: 2
  at: 498 ms
  kind: zone_cut
  duration: 400.127 ms
- at: 990 ms
  kind: store_loses_all
