# After restart at 6 ms for 45.398 ms, then cost storm of 8 updates at 60.9 ms for 13.268 ms, then worker panic at 68.9 ms, then torn record at 83 ms, then worker panic at 99 ms, then restart at 100 ms, acknowledged-updates-survive was violated for client/grid/costs: the session is gone, so update 22 was lost after node-0 had acknowledged it as durable. An update acknowledged as durable is in every later state, despite any crash. Reproduced with 6 of 8 faults and 4 of 4 clients (grid, dominant, wind, once).
name: mixed faults
time_limit: 1 s
node:
  workers: 2
  heavy_workers: 1
  picoseconds_per_nonzero: 50000
  store:
    durability: interval
    latency: 500 us
    lease: 3 s
    replicas: 0
    replica_lag: 100 ms
sessions:
- name: grid
  system:
    kind: resistor_grid
    side: 8
  method: hybrid
  client:
    reconnects_after: 5 ms
  costs:
    starts_at: 1 ms
    every: 2 ms
    closed_loop: true
    updates: 24
    costs: 2
    entries: 1
    magnitude: 0.1
    randomized: true
- name: dominant
  system:
    kind: diagonally_dominant
    unknowns: 210
    nonzeros: 840
  method: hybrid
  client:
    opens_at: 2 ms
    reconnects_after: 20 ms
  costs:
    starts_at: 3 ms
    every: 5 ms
    closed_loop: true
    updates: 3
    costs: 20
    entries: 0
    magnitude: 0.1
    randomized: true
- name: wind
  system:
    kind: convection_diffusion
    side: 10
    peclet: 10.0
  method: hybrid
  update_tolerance: 0.0
  client:
    reconnects_after: 1 ms
  costs:
    starts_at: 5 ms
    every: 1 ms
    closed_loop: true
    updates: 30
    costs: 1
    entries: 0
    magnitude: 0.1
    randomized: true
- name: once
  system:
    kind: poisson_2d
    side: 30
  method: hybrid
  client:
    opens_at: 10 ms
    reconnects_after: 2 ms
faults:
- at: 6 ms
  kind: restart
  duration: 45.398 ms
- at: 60.9 ms
  kind: cost_storm
  duration: 13.268 ms
  session: grid
  rate: 586
  costs: 0
  entries: 1
  timeout: 0 s
- at: 70 ms
  kind: worker_panic
- at: 83 ms
  kind: torn_record
- at: 99 ms
  kind: worker_panic
- at: 100 ms
  kind: restart
