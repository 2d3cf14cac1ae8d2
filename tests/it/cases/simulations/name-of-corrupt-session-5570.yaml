# Minimized regression case; run with seed 5570.
# The former owner of a corrupt session must not bind its name again.
name: any node serves any session
time_limit: 60 s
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
    updates: 6
    costs: 1
    entries: 0
    magnitude: 0.1
    unkeyed_every: 2
  named: true
faults:
- node: 4
  at: 519 ms
  kind: bit_flip
- node: 1
  at: 718 ms
  kind: worker_panic
- node: 3
  at: 1.032 s
  kind: store_loses_all
