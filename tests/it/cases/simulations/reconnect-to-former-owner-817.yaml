# Minimized regression case; run with seed 817. The store loses its latest writes, the owner freezes
# for longer than its lease, and another node loses power.
name: a client reconnects to a former owner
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
    updates: 4
    costs: 1
    entries: 0
    magnitude: 0.1
    unkeyed_every: 2
faults:
- node: 1
  at: 36 ms
  kind: primary_fails
- node: 1
  at: 309 ms
  kind: freeze
  duration: 514.116 ms
- node: 2
  at: 785 ms
  kind: power_loss
