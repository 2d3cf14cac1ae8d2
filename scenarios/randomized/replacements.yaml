# Clients replace their systems with larger and smaller ones, between ordinary updates, while nodes
# crash, freeze and are partitioned and the store fails. At the end, each system must equal a replay
# of the accepted updates bit for bit, and every certificate must be true. Run this over many seeds.
name: systems are replaced during failovers
time_limit: 600 s
nodes: 4
validators: true
node:
  workers: 2
  heavy_workers: 1
  picoseconds_per_nonzero: 100000
  store: { latency: 500us, lease: 300 ms }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 4 }
    costs: { starts_at: 1 ms, every: 40 ms, closed_loop: true, updates: 24, costs: 2, entries: 1, replace_every: 3 }
    client: { reconnects_after: 5 ms }
  # Requests go to any node, and replacements follow each other closely.
  - name: dominant
    named: true
    persistent: true
    node: 1
    system: { kind: diagonally_dominant, unknowns: 30, nonzeros: 120 }
    costs: { starts_at: 3 ms, every: 150 ms, closed_loop: true, updates: 24, costs: 3, burst: 4, replace_every: 2 }
    client: { opens_at: 2 ms, reconnects_after: 20 ms, load_balanced: true }
# The first owner of each session always fails.
faults:
  - { at: 350 ms, kind: crash, node: 0, duration: 400 ms }
  - { at: 480 ms, kind: power_loss, node: 1, duration: 500 ms }
random_faults: { max_count: 6, within: 1 s, duration: 900 ms }
random_storms: { max_count: 1, within: 1 s, duration: 200 ms, rate: 100 }
