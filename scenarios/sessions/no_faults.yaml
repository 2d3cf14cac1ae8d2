# A baseline without faults: two clients send occasional updates and a third runs a one-shot solve.
# It shows the trace of ten quiet minutes, and how quickly they are simulated.
name: three sessions without faults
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
