# Writes wait for no replica, so failovers and partitions of the store lose acknowledged data, among other
# random faults. An owner that still runs must stop such a session, report it and save its copy. All
# other sessions must lose nothing. Run this over many seeds.
name: losses of an unsafe store are reported
time_limit: 120 s
nodes: 3
max_nodes: 4
node:
  workers: 1
  heavy_workers: 1
  picoseconds_per_nonzero: 100000
  store: { latency: 500us, lease: 300 ms, replicas: 0 }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 4 }
    costs: { starts_at: 1 ms, every: 60 ms, closed_loop: true, updates: 20, costs: 2, entries: 1, unkeyed_every: 3 }
    client: { reconnects_after: 10 ms, load_balanced: true }
  - name: dominant
    named: true
    persistent: true
    node: 1
    system: { kind: diagonally_dominant, unknowns: 20, nonzeros: 80 }
    costs: { starts_at: 3 ms, every: 140 ms, closed_loop: true, updates: 10, costs: 3 }
    client: { opens_at: 2 ms, reconnects_after: 20 ms, subscriber_node: 0, sender_node: 2 }
  - name: plate
    persistent: true
    system: { kind: resistor_grid, side: 3 }
    reuse: { steps: 20, every: 70 ms }
faults:
  - { at: 450 ms, kind: primary_fails }
  - { at: 800 ms, kind: zone_cut, node: 1, duration: 600 ms }
random_faults: { max_count: 10, within: 2 s, duration: 900 ms }
random_storms: { max_count: 1, within: 1500 ms, duration: 200 ms, rate: 200 }
