# A creation fails at node 0, but a takeover binds the name, and the client's retry joins the session.
# Node 0 used to delete the session, with its durable updates.
name: failed creation was joined
time_limit: 20 s
nodes: 4
node:
  workers: 1
  heavy_workers: 1
  picoseconds_per_nonzero: 100000
  memory_limit: 42000
  store:
    durability: sync
    latency: 500 us
    bandwidth: 1000000
    lease: 300 ms
    replicas: 0
    replica_lag: 100 ms
sessions:
- name: first
  system:
    kind: diagonally_dominant
    unknowns: 30
    nonzeros: 120
  method: hybrid
  client:
    reconnects_after: 10 ms
    subscriber_node: 1
    sender_node: 2
  costs:
    starts_at: 1 ms
    every: 40 ms
    closed_loop: true
    updates: 8
    costs: 1
    entries: 0
    magnitude: 0.1
    unkeyed_every: 2
- name: second
  system:
    kind: diagonally_dominant
    unknowns: 30
    nonzeros: 120
  method: hybrid
  client:
    opens_at: 1 ms
    reconnects_after: 20 ms
    load_balanced: true
  costs:
    starts_at: 3 ms
    every: 50 ms
    closed_loop: true
    updates: 4
    costs: 1
    entries: 0
    magnitude: 0.1
  named: true
  persistent: true
- name: third
  system:
    kind: resistor_grid
    side: 5
  method: hybrid
  client:
    opens_at: 2 ms
    reconnects_after: 5 ms
  costs:
    starts_at: 5 ms
    every: 60 ms
    closed_loop: true
    updates: 12
    costs: 1
    entries: 0
    magnitude: 0.1
    burst: 3
- name: fourth
  system:
    kind: convection_diffusion
    side: 5
    peclet: 10.0
  method: hybrid
  client:
    opens_at: 3 ms
    reconnects_after: 5 ms
    sender_node: 3
  costs:
    starts_at: 7 ms
    every: 70 ms
    closed_loop: true
    updates: 3
    costs: 1
    entries: 0
    magnitude: 0.1
    unkeyed_every: 3
  named: true
faults:
- node: 1
  at: 216 ms
  kind: lease_down
  duration: 381.456 ms
- at: 505 ms
  kind: zone_cut
  duration: 417.828 ms
- node: 1
  at: 560 ms
  kind: cost_storm
  duration: 34.8 ms
  session: third
  rate: 19
  timeout: 0 s
