# A client updates b and A of a live session while subscribed to it, and disconnects when the last
# update is solved. An unrelated solve, `bystander`, runs at the same time.
name: cost updates in a live session
time_limit: 2 s
node:
  workers: 1
link:
  latency_min: 40us
  latency_max: 400us
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 30 }
    costs:
      starts_at: 4 ms
      every: 1 ms
      updates: 5
      costs: 2
      entries: 2
      magnitude: 0.5
  - name: bystander
    system: { kind: poisson_2d, side: 12 }
    method: cg
    preconditioner: none
    update_every: 100
