# Minimized regression case; run with seed 2065. The store loses the epoch of a takeover, the new
# owner loses power, and a third node is issued the same epoch.
name: subscribers follow x exactly
time_limit: 1 s
nodes: 3
node:
  cores: 64
  cpu_costs: { factor: 0 }
  workers: 2
  heavy_workers: 1
  picoseconds_per_nonzero: 100000
  store:
    durability: interval
    latency: 500 us
    lease: 300 ms
sessions:
- name: fast
  system:
    kind: diagonally_dominant
    unknowns: 30
    nonzeros: 90
  method: hybrid
  client:
    followers: 4
    reconnects_after: 5 ms
  costs:
    starts_at: 1 ms
    every: 2 ms
    closed_loop: true
    updates: 195
    costs: 1
    entries: 0
    magnitude: 0.1
    replace_every: 150
faults:
- node: 1
  at: 341 ms
  kind: queue_full
  duration: 102.5 ms
- at: 350 ms
  kind: crash
  duration: 200 ms
- node: 2
  at: 410 ms
  kind: primary_fails
- node: 1
  at: 480 ms
  kind: power_loss
