# Minimized regression case; run with seed 3020. Nodes restart while the store loses all data and
# then its latest writes. This used to violate acknowledged-updates-survive for client/grid/costs:
# an acknowledged unkeyed update was missing from row 11.
name: a node drains after the store lost data
time_limit: 10 s
nodes: 4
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
    updates: 16
    costs: 1
    entries: 0
    magnitude: 0.1
    unkeyed_every: 1
- name: dominant
  node: 1
  system:
    kind: diagonally_dominant
    unknowns: 30
    nonzeros: 120
  method: hybrid
  client:
    load_balanced: true
    opens_at: 2 ms
    reconnects_after: 20 ms
  costs:
    starts_at: 3 ms
    every: 50 ms
    closed_loop: true
    updates: 14
    costs: 1
    entries: 0
    magnitude: 0.1
    unkeyed_every: 2
- name: wind
  node: 2
  system:
    kind: convection_diffusion
    side: 4
    peclet: 10.0
  method: hybrid
  client:
    pause: 30 ms
    reconnects_after: 5 ms
    sender_node: 0
  costs:
    starts_at: 5 ms
    every: 200 ms
    closed_loop: true
    updates: 1
    costs: 1
    entries: 0
    magnitude: 0.1
    burst: 3
faults:
- node: 1
  at: 706 ms
  kind: restart
  duration: 879.823 ms
- node: 1
  at: 762 ms
  kind: store_loses_all
- node: 2
  at: 1.007 s
  kind: slow_link
  duration: 71 ms
- node: 3
  at: 1.045 s
  kind: primary_fails
- at: 1.066 s
  kind: restart
  duration: 276.2 ms
