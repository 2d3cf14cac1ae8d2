# After crash at 100 ms for 200 ms, then power loss on node-1 at 250 ms for 62.5 ms, then lease down on node-2 at 260 ms for 353 ms, frames-are-numbered was violated for client/small: frame 18 arrived after frame 18. A subscriber receives every frame once and in order, or a frame that states that it was replaced. Reproduced with 3 of 5 faults and 1 of 2 clients (small).
name: networks are watched and queried during failovers
time_limit: 1 s
nodes: 3
node:
  cores: 64
  cpu_costs: { factor: 0 }
  workers: 2
  heavy_workers: 1
  picoseconds_per_nonzero: 100000
  idle_timeout: 10 s
  store:
    durability: sync
    latency: 500 us
    lease: 300 ms
sessions:
- name: small
  system:
    kind: network
    buses: 9
  method: hybrid
  costs:
    starts_at: 1 ms
    every: 11 s
    closed_loop: true
    updates: 3
    costs: 0
    entries: 0
    magnitude: 0.5
    burst: 24
faults:
- at: 100 ms
  kind: crash
  duration: 200 ms
- node: 1
  at: 250 ms
  kind: power_loss
  duration: 62.5 ms
- node: 2
  at: 260 ms
  kind: lease_down
  duration: 353 ms
