# Minimized regression case; run with seed 5987.
# The store goes back to the binding of an earlier session.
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
    updates: 6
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
    updates: 1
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
    updates: 6
    costs: 1
    entries: 0
    magnitude: 0.1
    unkeyed_every: 3
  named: true
faults:
- node: 1
  at: 525 ms
  kind: torn_record
- node: 1
  at: 801 ms
  kind: restart
- node: 2
  at: 927 ms
  kind: primary_fails
