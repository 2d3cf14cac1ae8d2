# Random storms beside a client's own updates, agents and replacements, while nodes, the network and
# the store fail. Updates are acknowledged before they are durable, so a failover loses some, which the
# final check sends again. Run this over many seeds.
name: storms during random faults
time_limit: 60 s
nodes: 2
max_nodes: 4
node:
  workers: 1
  heavy_workers: 1
  picoseconds_per_nonzero: 100000
  store: { durability: interval, latency: 500us, lease: 300 ms }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 4 }
    costs: { starts_at: 5 ms, every: 100 ms, updates: 8, costs: 1, entries: 1, unkeyed_every: 4 }
    client: { reconnects_after: 10 ms, load_balanced: true }
  - name: reported
    node: 1
    system: { kind: diagonally_dominant, unknowns: 8, nonzeros: 24 }
    agents: { honest: 2, byzantine: 1, aggregation: median, rounds: 2, every: 120 ms }
    client: { reconnects_after: 10 ms }
  - name: replaced
    system: { kind: resistor_grid, side: 3 }
    costs: { starts_at: 5 ms, every: 150 ms, updates: 6, costs: 1, replace_every: 3 }
    client: { reconnects_after: 10 ms }
random_faults: { max_count: 8, within: 800 ms, duration: 600 ms }
random_storms: { max_count: 3, within: 800 ms, duration: 300 ms, rate: 400 }
