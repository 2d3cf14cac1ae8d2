# Values in memory are corrupted while a session is idle or solving. A corrupted x is detected by
# row verification and solved again. A corrupted entry of A is repaired from its copy. Corruption of
# data without a copy ends the session before it publishes anything else. `unmended` has automatic
# correction disabled.
name: memory corruption is detected and repaired
time_limit: 60 s
node: { workers: 1, heartbeat_interval: 1 s }
sessions:
  - name: resting
    system: { kind: poisson_2d, side: 40 }
    costs: { starts_at: 100 ms, every: 3 s, updates: 3, costs: 1 }
    memory_faults:
      - { at: 500 ms, target: solution, row: 800, delta: 1.0 }
      - { at: 4 s, target: matrix, row: 700, delta: 1.0e-9 }
  - name: lost
    system: { kind: poisson_2d, side: 40 }
    costs: { starts_at: 10.1 s, every: 3 s, updates: 2, costs: 1 }
    memory_faults:
      - { at: 10.5 s, target: cost, row: 70, delta: 1.0e-9 }
    client: { opens_at: 10 s }
  - name: solving
    system: { kind: poisson_2d, side: 40 }
    method: cg
    memory_faults:
      - { at: 20.001 s, target: matrix, row: 70, delta: 1.0e-9 }
    client: { opens_at: 20 s }
  - name: unmended
    system: { kind: poisson_2d, side: 40 }
    auto_correction: false
    costs: { starts_at: 30.1 s, every: 3 s, updates: 2, costs: 1 }
    memory_faults:
      - { at: 30.5 s, target: solution, row: 800, delta: 1.0 }
    client: { opens_at: 30 s }
