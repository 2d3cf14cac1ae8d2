# Minimized regression case; run with seed 6471. The owner reaches the erased store again, but has not
# yet renewed its expired lease. The checker must attribute the missing session to the store.
name: the owner returns to an erased store without a lease
time_limit: 10 s
nodes: 4
node:
  cores: 64
  cpu_costs: { factor: 0 }
  workers: 1
  heavy_workers: 1
  picoseconds_per_nonzero: 100000
  memory_limit: 54000
  store:
    durability: sync
    latency: 500 us
    bandwidth: 1000000
    lease: 300 ms
sessions:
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
    updates: 7
    costs: 1
    entries: 0
    magnitude: 0.1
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
faults:
- node: 0
  at: 283 ms
  kind: store_down
  duration: 426.843 ms
- at: 363 ms
  kind: store_loses_all
