# Subscribers join late, read slowly and drop their connections, while systems are updated and
# replaced, nodes fail and the store loses data. Whenever a frame says that x is settled, each
# subscriber's copy must equal the solver's bit for bit. Run this over many seeds.
name: subscribers follow x exactly
time_limit: 600 s
nodes: 3
node:
  workers: 2
  heavy_workers: 1
  picoseconds_per_nonzero: 100000
  store: { durability: interval, latency: 500us, lease: 300 ms }
sessions:
  # Updates come fast enough that frames for a paused subscriber are conflated.
  - name: fast
    system: { kind: diagonally_dominant, unknowns: 30, nonzeros: 90 }
    costs: { starts_at: 1 ms, every: 2 ms, closed_loop: true, updates: 400, costs: 1, replace_every: 150 }
    client: { reconnects_after: 5 ms, followers: 4 }
  - name: replaced
    node: 1
    system: { kind: resistor_grid, side: 4 }
    costs: { starts_at: 1 ms, every: 40 ms, closed_loop: true, updates: 36, costs: 2, entries: 1, replace_every: 3 }
    client: { opens_at: 2 ms, reconnects_after: 20 ms, load_balanced: true, followers: 4 }
# The first owner of each session always fails.
faults:
  - { at: 350 ms, kind: crash, node: 0, duration: 400 ms }
  - { at: 480 ms, kind: power_loss, node: 1, duration: 500 ms }
random_faults: { max_count: 6, within: 2 s, duration: 900 ms }
random_storms: { max_count: 1, within: 1500 ms, duration: 200 ms, rate: 200 }
