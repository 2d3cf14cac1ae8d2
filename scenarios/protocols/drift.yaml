# A Jacobi step is slightly too long, so the residual grows. The drift detector notices the trend,
# and the session corrects the solve in its next quantum.
name: Drift and its correction
time_limit: 600 s
node: { picoseconds_per_nonzero: 1000000000 }
sessions:
  - name: grid
    system: { kind: poisson_2d, side: 4 }
    method: jacobi
    damping: 1.14
    tolerance: 1.0e-2
    update_every: 1
    verification_interval: 0
    script:
      - { at: 0 s, action: solve }
replay: { actors: true }
