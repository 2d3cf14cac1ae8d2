# Nothing happens to anybody: two clients change a cost now and then, a third solves once. What a quiet ten
# minutes look like, and how fast they pass when they are simulated.
name: a calm node with three sessions
time_limit: 1 h
node: { workers: 1 }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 10 }
    costs: { starts_at: 1 s, every: 10 s, updates: 60, costs: 1 }
  - name: wind
    system: { kind: convection_diffusion, side: 10, peclet: 10.0 }
    costs: { starts_at: 5 s, every: 20 s, updates: 30, costs: 1 }
  - name: once
    system: { kind: poisson_2d, side: 12 }
    client: { opens_at: 2 min }
