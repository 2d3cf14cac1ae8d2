# The client finishes sending while frames to it are being dropped. It must wait for the connection to
# break, instead of reading on after them.
name: the client finishes while its frames are dropped
time_limit: 10 s
nodes: 4
node:
  cores: 64
  cpu_costs: { factor: 0 }
  workers: 1
  heavy_workers: 1
  picoseconds_per_nonzero: 100000
  memory_limit: 54000
  store:
    durability: sync
    latency: 500 us
    bandwidth: 1000000
    lease: 300 ms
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
    updates: 14
    costs: 1
    entries: 0
    magnitude: 0.1
    unkeyed_every: 2
faults:
- node: 1
  at: 754 ms
  kind: one_way_cut
  duration: 183.5 ms
- node: 1
  at: 784 ms
  kind: one_way_partition
  duration: 137.1 ms
expect:
  - { source: client/first, event: finished, after: 784 ms, by: 921 ms }
