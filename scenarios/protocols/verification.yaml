# The verifier chooses the rows, and the session has a worker recompute their residuals. The second
# verification finds a corrupted entry of `x`, escalates to all rows, and causes a correction.
name: A verification
time_limit: 10 s
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 3 }
    method: direct
    verification_interval: 0
    memory_faults:
      - { at: 90 ms, target: solution, row: 4, delta: 1.0 }
    script:
      - { at: 10 ms, action: open }
      - { at: 50 ms, action: verify }
      - { at: 100 ms, action: verify }
replay: { from: 40 ms, actors: true }
