# Minimized regression case; run with seed 1038. The owner is partitioned and frozen, another node
# crashes, and the store then loses all data.
name: the store loses the latest epoch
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
  at: 79 ms
  kind: one_way_cut
  peer: 0
  duration: 591.146 ms
- node: 1
  at: 567 ms
  kind: freeze
  duration: 613.954 ms
- at: 897 ms
  kind: crash
  duration: 373.82 ms
- node: 2
  at: 1.132 s
  kind: store_loses_all
