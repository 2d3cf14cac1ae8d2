# After store full on node-1 at 19 ms for 12.7 ms, then primary fails at 524 ms, then power loss at 607 ms, streams-continue was violated for client/grid: the stream at node-1 ended unexpectedly: lost. A stream continues as long as its session and the subscriber's node are running. Reproduced with 3 of 11 faults and 1 of 3 clients (grid).
name: storms during random faults
time_limit: 1 s
nodes: 2
node:
  workers: 1
  heavy_workers: 1
  picoseconds_per_nonzero: 100000
  store:
    durability: interval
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
    starts_at: 5 ms
    every: 100 ms
    updates: 1
    costs: 1
    entries: 0
    magnitude: 0.1
    unkeyed_every: 4
faults:
- node: 1
  at: 19 ms
  kind: store_full
  duration: 12.7 ms
- at: 524 ms
  kind: primary_fails
- at: 607 ms
  kind: power_loss
