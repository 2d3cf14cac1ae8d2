# Solves whose residual drifts, and the correction for each. A slightly too long Jacobi step is
# damped, and a longer one is replaced by ILU. A method that diverges or stagnates is replaced by
# another. Conjugate gradients with a corrupted x restart from the recomputed residual. Seed 43
# shows all of these. A correction depends on how far a solve gets in one time slice.
name: drift detection and correction at every severity
time_limit: 20 s
node: { workers: 1, picoseconds_per_nonzero: 3500 }
sessions:
  - name: little
    system: { kind: poisson_2d, side: 30 }
    method: jacobi
    damping: 1.017
    tolerance: 1.0e-4
    update_every: 20
    verification_interval: 0
  - name: moderate
    system: { kind: poisson_2d, side: 30 }
    method: jacobi
    damping: 1.025
    tolerance: 1.0e-4
    update_every: 12
    verification_interval: 0
    client: { opens_at: 100 ms }
  - name: diverging
    system: { kind: poisson_2d, side: 30 }
    method: jacobi
    damping: 1.5
    tolerance: 1.0e-4
    update_every: 20
    verification_interval: 0
    client: { opens_at: 200 ms }
  - name: corrupted
    system: { kind: poisson_2d, side: 60 }
    method: cg
    preconditioner: none
    update_every: 20
    verification_interval: 0
    memory_faults:
      - { at: 302 ms, target: solution, row: 1800, delta: 1.0 }
    client: { opens_at: 300 ms }
  - name: standing
    system: { kind: cycle, unknowns: 200 }
    method: gmres
    preconditioner: none
    update_every: 50
    verification_interval: 0
    client: { opens_at: 400 ms }
