# A live session of a grid by conjugate gradients, and a client that changes a cost every few
# microseconds: no state solves the present system before the storm is over, each landing solves the
# one it departed from.
name: changes never wait for a method on its way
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
      updates: 400
      costs: 1
      magnitude: 0.5
