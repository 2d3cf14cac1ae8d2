# Minimized regression case; run with seed 15972. The store loses a takeover and is then full, so
# that the new owner cannot write the session again before a third node takes over.
name: a full store has lost a takeover
time_limit: 10 s
nodes: 3
node:
  cores: 64
  cpu_costs: { factor: 0 }
  workers: 1
  heavy_workers: 1
  picoseconds_per_nonzero: 100000
  store:
    durability: sync
    latency: 500 us
    bandwidth: 1000000
    lease: 300 ms
sessions:
- name: wind
  node: 2
  system:
    kind: convection_diffusion
    side: 4
    peclet: 10.0
  method: hybrid
  client:
    pause: 30 ms
    reconnects_after: 5 ms
    sender_node: 0
  costs:
    starts_at: 5 ms
    every: 200 ms
    closed_loop: true
    updates: 10
    costs: 1
    entries: 0
    magnitude: 0.1
    burst: 3
faults:
- node: 2
  at: 233 ms
  kind: power_loss
  duration: 635.565 ms
- node: 2
  at: 360 ms
  kind: primary_fails
- node: 1
  at: 432 ms
  kind: primary_fails
- node: 2
  at: 584 ms
  kind: store_full
  duration: 14.5 ms
