# Validators sign the takeover of a node on a former primary, whose proposals arrive late. The real owner
# needs two new epochs, and used to wait a second before each.
name: bulk updates during failovers
time_limit: 10 s
nodes: 4
validators: true
node:
  cores: 64
  cpu_costs: { factor: 0 }
  workers: 2
  heavy_workers: 1
  picoseconds_per_nonzero: 100000
  store:
    durability: sync
    latency: 500 us
    lease: 300 ms
    replicas: 0
    replica_lag: 100 ms
sessions:
- name: grid
  system:
    kind: resistor_grid
    side: 4
  method: hybrid
  client:
    reconnects_after: 5 ms
  costs:
    starts_at: 1 ms
    every: 40 ms
    closed_loop: true
    updates: 14
    costs: 1
    entries: 0
    magnitude: 0.1
    assign_every: 3
- name: dominant
  node: 1
  system:
    kind: diagonally_dominant
    unknowns: 30
    nonzeros: 120
  method: hybrid
  client:
    opens_at: 2 ms
    reconnects_after: 20 ms
    load_balanced: true
  costs:
    starts_at: 3 ms
    every: 150 ms
    closed_loop: true
    updates: 23
    costs: 1
    entries: 0
    magnitude: 0.1
    burst: 4
    assign_every: 2
faults:
- node: 1
  at: 86 ms
  kind: lost_replies
  peer: 0
  duration: 327.4 ms
- at: 350 ms
  kind: crash
  duration: 400 ms
- node: 1
  at: 480 ms
  kind: power_loss
  duration: 500 ms
- at: 881 ms
  kind: zone_cut
  duration: 375.017 ms
