# After crash at 33.6 ms, then cost storm of 7 updates at 59 ms for 10.307 ms, then slow link at 60.7 ms for 30.549 ms, then partition at 102.5 ms, clients-are-served was violated for client/wind: the client did not finish. Once faults stop, every client finishes within the time limit. Reproduced with 4 of 5 faults and 4 of 4 clients (grid, dominant, wind, once).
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
    updates: 1
    costs: 1
    entries: 0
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
    updates: 12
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
    updates: 29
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
- at: 33.6 ms
  kind: crash
- node: 0
  at: 59 ms
  kind: cost_storm
  duration: 10.307 ms
  session: wind
  rate: 716
  senders: 3
  timeout: 0 s
- at: 60.7 ms
  kind: slow_link
  duration: 30.549 ms
- at: 102.5 ms
  kind: partition
