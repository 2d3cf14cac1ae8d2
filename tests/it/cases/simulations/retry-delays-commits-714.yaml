# A write fails in an outage, and the session is then restored after a worker panic. The timer of the
# retry used to delay its next commit by 461 ms.
name: a store retry delays other commits
time_limit: 10 s
node:
  cores: 64
  cpu_costs: { factor: 0 }
  workers: 2
  heavy_workers: 1
  picoseconds_per_nonzero: 50000
  store:
    durability: interval
    latency: 500 us
    lease: 3 s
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
    unknowns: 120
    nonzeros: 600
  method: hybrid
  client:
    opens_at: 2 ms
    reconnects_after: 20 ms
  costs:
    starts_at: 3 ms
    every: 5 ms
    closed_loop: true
    updates: 10
    costs: 1
    entries: 0
    magnitude: 0.1
    randomized: true
- name: wind
  system:
    kind: convection_diffusion
    side: 10
    peclet: 10.0
  method: hybrid
  client:
    reconnects_after: 1 ms
  costs:
    starts_at: 5 ms
    every: 1 ms
    closed_loop: true
    updates: 16
    costs: 1
    entries: 0
    magnitude: 0.1
    randomized: true
faults:
- at: 13 ms
  kind: slow_link
  duration: 300 us
- node: 0
  at: 31 ms
  kind: store_down
  duration: 49.416 ms
- at: 60 ms
  kind: torn_record
- at: 98 ms
  kind: worker_panic
expect:
  - { source: node-0, event: durability_lost dominant, by: 80 ms }
  - { source: node-0, event: session_restored dominant, after: 98 ms, by: 200 ms }
