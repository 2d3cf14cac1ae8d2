# The store loses the takeover by node 2 and its update, so it rejects the deletion that follows. Node 2 used to
# restore the older records then, without a report.
name: a deletion finds that the store has lost a takeover
time_limit: 10 s
nodes: 4
node:
  workers: 1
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
    reconnects_after: 10 ms
    load_balanced: true
  costs:
    starts_at: 1 ms
    every: 60 ms
    closed_loop: true
    updates: 2
    costs: 1
    entries: 0
    magnitude: 0.1
    unkeyed_every: 3
- name: plate
  system:
    kind: resistor_grid
    side: 3
  method: hybrid
  reuse:
    steps: 20
    every: 70 ms
  persistent: true
faults:
- at: 450 ms
  kind: primary_fails
- at: 646 ms
  kind: power_loss
  duration: 698.104 ms
- node: 2
  at: 783 ms
  kind: restart
  duration: 241.586 ms
- node: 1
  at: 800 ms
  kind: zone_cut
  duration: 300 ms
- node: 3
  at: 1.348 s
  kind: restart
  duration: 378.8 ms
- node: 1
  at: 1.435 s
  kind: store_fails_over
  duration: 251.922 ms
expect:
  - { source: node-2, event: session_lost plate, after: 1435 ms, by: 1500 ms }
