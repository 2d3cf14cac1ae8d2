# A client updates a cost as soon as its previous update has a response, in a live session that uses
# conjugate gradients. No published state solves the current system until the last update; each CG
# run solves the version that it started from.
name: updates never wait for a running solve
time_limit: 10 s
node:
  workers: 1
sessions:
  - name: grid
    system: { kind: poisson_2d, side: 100 }
    method: cg
    preconditioner: none
    update_tolerance: 0
    costs:
      starts_at: 20 ms
      every: 10us
      closed_loop: true
      updates: 800
      costs: 1
      magnitude: 0.5
