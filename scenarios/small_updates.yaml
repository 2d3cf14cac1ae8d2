# Three clients with next to nothing to solve, each of which changes a cost every five milliseconds: what a message
# costs to simulate, apart from the work that it asks for.
name: many messages about little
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
