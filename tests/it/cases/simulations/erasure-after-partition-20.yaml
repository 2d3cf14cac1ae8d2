# After store full on node-2 at 48 ms for 9.5 ms, then zone cut at 310 ms for 537.922 ms, then store loses all on node-1 at 892 ms, frames-are-numbered was violated for client/first: frame 1 arrived after frame 10600790972, in the stream of node-1. A subscriber receives every frame once and in order, or a frame that states that it was replaced. Reproduced with 3 of 6 faults and 1 of 4 clients (first).
name: sessions outgrow their node's memory
time_limit: 10 s
nodes: 4
node:
  cores: 64
  cpu_costs: { factor: 0 }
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
    updates: 3
    costs: 1
    entries: 0
    magnitude: 0.1
    unkeyed_every: 2
faults:
- node: 2
  at: 48 ms
  kind: store_full
  duration: 9.5 ms
- at: 310 ms
  kind: zone_cut
  duration: 537.922 ms
- node: 1
  at: 892 ms
  kind: store_loses_all
