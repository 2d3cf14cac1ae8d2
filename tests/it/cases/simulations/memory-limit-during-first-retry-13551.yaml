# The first checkpoint of `third` fails, on a node that is short of memory. The session used to end, and
# still acknowledge its update as durable.
name: sessions outgrow their node's memory
time_limit: 60 s
node:
  cores: 64
  cpu_costs: { factor: 0 }
  workers: 1
  heavy_workers: 1
  picoseconds_per_nonzero: 40000
  memory_limit: 42000
  store:
    durability: sync
    latency: 500 us
    bandwidth: 1000000
sessions:
- name: first
  system:
    kind: diagonally_dominant
    unknowns: 30
    nonzeros: 120
  method: hybrid
  client:
    reconnects_after: 10 ms
  costs:
    starts_at: 1 ms
    every: 40 ms
    closed_loop: true
    updates: 1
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
  costs:
    starts_at: 3 ms
    every: 50 ms
    closed_loop: true
    updates: 1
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
    updates: 2
    costs: 1
    entries: 0
    magnitude: 0.1
    burst: 3
- name: fourth
  system:
    kind: convection_diffusion
    side: 5
    peclet: 10.0
  method: hybrid
  client:
    opens_at: 3 ms
    reconnects_after: 5 ms
  costs:
    starts_at: 7 ms
    every: 70 ms
    closed_loop: true
    updates: 1
    costs: 1
    entries: 0
    magnitude: 0.1
    unkeyed_every: 3
faults:
- node: 0
  at: 2 ms
  kind: store_down
  duration: 39 ms
expect:
  - { source: client/third, event: "rejected: the creation was interrupted", by: 10 ms }
