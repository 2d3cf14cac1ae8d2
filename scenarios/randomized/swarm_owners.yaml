# Three nodes share a store under random faults: nodes crash, freeze and are partitioned from their
# clients or the store, and the store fails over or loses all data. Sessions must fail over
# to the surviving nodes with every durable update applied exactly once. Run this over many seeds.
name: sessions survive node failures
time_limit: 600 s
nodes: 3
node:
  workers: 2
  heavy_workers: 1
  picoseconds_per_nonzero: 100000
  store: { latency: 500us, lease: 300 ms }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 6 }
    costs: { starts_at: 1 ms, every: 20 ms, closed_loop: true, updates: 60, costs: 2, entries: 1 }
    client: { reconnects_after: 5 ms }
  - name: dominant
    node: 1
    system: { kind: diagonally_dominant, unknowns: 60, nonzeros: 300 }
    costs: { starts_at: 3 ms, every: 50 ms, closed_loop: true, updates: 25, costs: 5 }
    client: { opens_at: 2 ms, reconnects_after: 20 ms }
  - name: wind
    node: 2
    system: { kind: convection_diffusion, side: 6, peclet: 10.0 }
    costs: { starts_at: 5 ms, every: 30 ms, closed_loop: true, updates: 40, costs: 1 }
    client: { reconnects_after: 1 ms }
  - name: plate
    node: 1
    system: { kind: poisson_2d, side: 20 }
    costs: { starts_at: 10 ms, every: 40 ms, closed_loop: true, updates: 25, costs: 1, entries: 3 }
    client: { opens_at: 5 ms, reconnects_after: 5 ms }
random_faults: { max_count: 6, within: 1 s, duration: 900 ms }
random_storms: { max_count: 1, within: 1 s, duration: 200 ms, rate: 200 }
