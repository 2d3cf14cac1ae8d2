# Random faults of every single-node kind, including crashes, restarts, store outages and slow
# commits. Three clients send randomized cost storms and a fourth runs a one-shot solve. The machine
# is slow, so that faults interrupt work in progress. Run this over many seeds.
name: mixed faults
time_limit: 600 s
node:
  workers: 2
  heavy_workers: 1
  picoseconds_per_nonzero: 50000
  store: { durability: interval, latency: 500us }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 8 }
    costs: { starts_at: 1 ms, every: 2 ms, closed_loop: true, updates: 25, costs: 2, entries: 1, randomized: true }
    client: { reconnects_after: 5 ms }
  - name: dominant
    system: { kind: diagonally_dominant, unknowns: 210, nonzeros: 840 }
    costs: { starts_at: 3 ms, every: 5 ms, closed_loop: true, updates: 12, costs: 20, randomized: true }
    client: { opens_at: 2 ms, reconnects_after: 20 ms }
  - name: wind
    system: { kind: convection_diffusion, side: 10, peclet: 10.0 }
    update_tolerance: 0
    costs: { starts_at: 5 ms, every: 1 ms, closed_loop: true, updates: 30, costs: 1, randomized: true }
    client: { reconnects_after: 1 ms }
  - name: once
    system: { kind: poisson_2d, side: 30 }
    client: { opens_at: 10 ms, reconnects_after: 2 ms }
random_faults: { max_count: 8, within: 120 ms, duration: 60 ms }
random_storms: { max_count: 1, within: 100 ms, duration: 20 ms, rate: 2000 }
