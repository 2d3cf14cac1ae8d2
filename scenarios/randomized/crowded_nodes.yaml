# Four sessions are opened on one node, which runs out of memory as they arrive and grow. They
# must continue on the other nodes despite random faults. Run this over many seeds.
name: sessions outgrow their node's memory
time_limit: 60 s
nodes: 4
node:
  workers: 1
  heavy_workers: 1
  memory_limit: 42000
  picoseconds_per_nonzero: 100000
  store: { latency: 500us, bandwidth: 1000000, lease: 300 ms }
sessions:
  - name: first
    system: { kind: diagonally_dominant, unknowns: 30, nonzeros: 120 }
    costs: { starts_at: 1 ms, every: 40 ms, closed_loop: true, updates: 16, costs: 2, entries: 1, unkeyed_every: 2 }
    client: { reconnects_after: 10 ms, subscriber_node: 1, sender_node: 2 }
  - name: second
    named: true
    persistent: true
    system: { kind: diagonally_dominant, unknowns: 30, nonzeros: 120 }
    costs: { starts_at: 3 ms, every: 50 ms, closed_loop: true, updates: 16, costs: 3, entries: 1 }
    client: { opens_at: 1 ms, reconnects_after: 20 ms, load_balanced: true }
  - name: third
    system: { kind: resistor_grid, side: 5 }
    costs: { starts_at: 5 ms, every: 60 ms, closed_loop: true, updates: 12, costs: 1, entries: 1, burst: 3 }
    client: { opens_at: 2 ms, reconnects_after: 5 ms }
  - name: fourth
    named: true
    system: { kind: convection_diffusion, side: 5, peclet: 10.0 }
    costs: { starts_at: 7 ms, every: 70 ms, closed_loop: true, updates: 12, costs: 1, entries: 1, unkeyed_every: 3 }
    client: { opens_at: 3 ms, reconnects_after: 5 ms, sender_node: 3 }
random_faults: { max_count: 6, within: 1 s, duration: 600 ms }
random_storms: { max_count: 1, within: 800 ms, duration: 200 ms, rate: 100 }
