# Regression case; run with seed 9581. The store loses a takeover and is full, so it keeps listing a
# running session as an orphan. The failover supervisor used to scan for it without a pause, forever.
name: the store lists a running session as an orphan
time_limit: 60 s
nodes: 3
node:
  cores: 64
  cpu_costs: { factor: 0 }
  workers: 1
  heavy_workers: 1
  picoseconds_per_nonzero: 100000
  store: { durability: sync, latency: 500us, bandwidth: 1000000, lease: 300 ms }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 5 }
    costs: { starts_at: 1 ms, every: 40 ms, closed_loop: true, updates: 16, costs: 2, entries: 1, unkeyed_every: 1 }
    client: { reconnects_after: 10 ms, subscriber_node: 1, sender_node: 2 }
  - name: dominant
    node: 1
    system: { kind: diagonally_dominant, unknowns: 30, nonzeros: 120 }
    costs: { starts_at: 3 ms, every: 50 ms, closed_loop: true, updates: 18, costs: 3, unkeyed_every: 2 }
    client: { opens_at: 2 ms, reconnects_after: 20 ms, load_balanced: true }
  # The subscriber stays on the first owner and reads slowly.
  - name: wind
    node: 2
    system: { kind: convection_diffusion, side: 4, peclet: 10.0 }
    costs: { starts_at: 5 ms, every: 200 ms, closed_loop: true, updates: 18, costs: 1, burst: 3 }
    client: { reconnects_after: 5 ms, pause: 30 ms, sender_node: 0 }
faults:
  - { node: 0, at: 15632 us, kind: lost_replies, peer: 1, duration: 870.695 ms }
  - { node: 1, at: 264697 us, kind: store_full, duration: 745.912 ms }
  - { node: 2, at: 312631 us, kind: partition, duration: 867.672 ms }
  - { node: 2, at: 351371 us, kind: freeze, duration: 683.484 ms }
  - { node: 1, at: 547555 us, kind: torn_record, duration: 96.95 ms }
  - { node: 2, at: 685804 us, kind: primary_fails, duration: 820.59 ms }
  - { node: 1, at: 771706 us, kind: store_full, duration: 391 ms }
  - { node: 0, at: 959498 us, kind: partition, duration: 146.451 ms }
