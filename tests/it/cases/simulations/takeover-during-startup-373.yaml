# After store down at 345 ms for 275.295 ms, then power loss on node-2 at 441 ms for 373.371 ms, then freeze on node-1 at 556 ms for 301.1 ms, then restart at 869 ms for 209.5 ms, no-leaks was violated for the simulation: node-2 still has 1 sessions and uses 0.002644 MB. Once all sessions are removed, nothing of them remains in memory or in the store. Reproduced with 4 of 10 faults and 1 of 3 clients (wind).
name: any node serves any session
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
    updates: 9
    costs: 1
    entries: 0
    magnitude: 0.1
    burst: 3
faults:
- node: 0
  at: 345 ms
  kind: store_down
  duration: 275.295 ms
- node: 2
  at: 441 ms
  kind: power_loss
  duration: 373.371 ms
- node: 1
  at: 556 ms
  kind: freeze
  duration: 301.1 ms
- at: 869 ms
  kind: restart
  duration: 209.5 ms
