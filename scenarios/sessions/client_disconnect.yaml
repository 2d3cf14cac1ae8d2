# One node with two sessions. The client of `hasty` disconnects while its session is still
# iterating. That session must stop, and the client of `patient` must be unaffected.
name: a client disconnects during a solve
time_limit: 2 s
node:
  workers: 1
link:
  latency_min: 40us
  latency_max: 400us
sessions:
  - name: patient
    system: { kind: poisson_2d, side: 12 }
    method: cg
    preconditioner: none
    update_every: 100
  - name: hasty
    system: { kind: poisson_2d, side: 40 }
    method: jacobi
    max_iterations: 100000
    update_every: 500
    client:
      opens_at: 200us
      disconnects_at: 6 ms
