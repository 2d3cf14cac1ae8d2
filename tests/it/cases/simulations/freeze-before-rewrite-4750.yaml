# Minimized regression case; run with seed 4750. The owner learns that the store has lost updates,
# and freezes before it has rewritten them. The checker must attribute the loss to the store.
name: the owner freezes before rewriting lost updates
time_limit: 10 s
nodes: 4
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
- name: grid
  system:
    kind: resistor_grid
    side: 5
  method: hybrid
  client:
    reconnects_after: 10 ms
    subscriber_node: 1
    sender_node: 2
  costs:
    starts_at: 1 ms
    every: 40 ms
    closed_loop: true
    updates: 9
    costs: 1
    entries: 0
    magnitude: 0.1
    unkeyed_every: 1
faults:
- node: 1
  at: 17 ms
  kind: slow_node
  duration: 872.375 ms
- at: 230 ms
  kind: power_loss
  duration: 303.722 ms
- node: 1
  at: 833 ms
  kind: primary_fails
- node: 1
  at: 872.8 ms
  kind: freeze
  duration: 519.068 ms
