# Four to seven validators. Node 0 is Byzantine, and with seven nodes so is node 1, both as
# validators and as session owners. All other cluster faults are injected as well, while clients
# request certificates. Run this over many seeds.
name: Byzantine nodes cannot certify false results
time_limit: 60 s
nodes: 4
max_nodes: 7
validators: true
node:
  workers: 1
  heavy_workers: 1
  picoseconds_per_nonzero: 100000
  store: { latency: 500us, lease: 300 ms }
sessions:
  # The first owner is Byzantine.
  - name: grid
    system: { kind: resistor_grid, side: 3 }
    costs: { starts_at: 20 ms, every: 70 ms, closed_loop: true, updates: 12, costs: 1, entries: 2 }
    client: { reconnects_after: 20 ms }
  # The first owner is honest. Additions to the same rows arrive in quick succession.
  - name: dominant
    node: 2
    system: { kind: diagonally_dominant, unknowns: 8, nonzeros: 24 }
    costs: { starts_at: 30 ms, every: 140 ms, closed_loop: true, updates: 12, costs: 2, burst: 2, hot_rows: 2 }
    client: { opens_at: 2 ms, reconnects_after: 20 ms, load_balanced: true }
random_faults: { max_count: 8, within: 1 s, duration: 600 ms }
random_byzantine_faults: { max_count: 12, within: 800 ms, duration: 2 s }
random_storms: { max_count: 1, within: 800 ms, duration: 200 ms, rate: 100 }
