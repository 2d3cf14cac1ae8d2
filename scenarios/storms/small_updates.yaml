# Three clients with tiny systems each send an update every 5 ms. This measures the cost of
# simulating a message, excluding solver work.
name: many small updates
time_limit: 1 min
node: { workers: 1 }
sessions:
  - name: north
    system: { kind: poisson_2d, side: 2 }
    costs: { starts_at: 1 s, every: 5 ms, updates: 500, costs: 1 }
  - name: south
    system: { kind: poisson_2d, side: 2 }
    costs: { starts_at: 1 s, every: 5 ms, updates: 500, costs: 1 }
  - name: west
    system: { kind: resistor_grid, side: 2 }
    costs: { starts_at: 1 s, every: 5 ms, updates: 500, costs: 1 }
