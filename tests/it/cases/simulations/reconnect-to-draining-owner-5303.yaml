# A partition is followed by restarts of all three nodes, and a subscriber follows its session from one
# draining owner to the next. Its frame numbers used to start over.
name: a subscriber reconnects to a draining owner
time_limit: 1 s
nodes: 3
node:
  cores: 64
  cpu_costs: { factor: 0 }
  picoseconds_per_nonzero: 100000
  store:
    durability: sync
    latency: 500 us
    lease: 300 ms
  workers: 1
  heavy_workers: 1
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
    updates: 9
    costs: 1
    entries: 0
    magnitude: 0.1
    burst: 3
faults:
- at: 342 ms
  kind: cut
  peer: 2
  duration: 303.9 ms
- at: 505 ms
  kind: restart
  duration: 52.6 ms
- node: 2
  at: 529 ms
  kind: restart
- node: 1
  at: 580 ms
  kind: restart
expect:
  - { source: node-1, event: drain_started 1, after: 580 ms, by: 581 ms }
  - { source: client/wind, event: reconnected, after: 580 ms, by: 700 ms }
