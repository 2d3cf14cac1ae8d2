# Node 2 is cut off from the store, and node 1 takes the session over. A read of the history must not
# trust the status of node 2, in which the new versions are in the future.
name: the history is read through an owner without a lease
time_limit: 10 s
nodes: 3
node:
  workers: 2
  heavy_workers: 1
  picoseconds_per_nonzero: 100000
  idle_timeout: 10 s
  store:
    durability: sync
    latency: 500 us
    lease: 300 ms
    replicas: 1
    replica_lag: 100 ms
sessions:
- name: large
  node: 1
  system:
    kind: network
    buses: 18
  method: hybrid
  costs:
    starts_at: 2 ms
    every: 20 ms
    updates: 20
    costs: 0
    entries: 0
    magnitude: 0.5
    burst: 24
  history: 600 s
faults:
- node: 0
  at: 100 ms
  kind: crash
  duration: 200 ms
- node: 1
  at: 250 ms
  kind: power_loss
  duration: 500 ms
- node: 2
  at: 581 ms
  kind: lost_replies
  peer: 0
  duration: 177.5 ms
- node: 2
  at: 613 ms
  kind: store_down
  duration: 569.213 ms
expect:
  - { source: node-1, event: session_restored large, after: 613 ms, by: 1100 ms }
  - { source: node-2, event: session_ended large moved, after: 1100 ms, by: 1500 ms }
