# The wall clocks of three nodes are up to twenty minutes apart. No node takes the session from its living owner. When
# the owner stands still for two leases, the session moves as it would with right clocks.
name: clocks that disagree decide nothing
time_limit: 30 s
nodes: 3
node: { store: { durability: sync, latency: 500us, lease: 300 ms } }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 5 }
    costs: { starts_at: 10 ms, every: 30 ms, updates: 50, costs: 2, unnamed_every: 3 }
    client: { returns_after: 5 ms, listens_at: 1, sends_to: 1 }
faults:
  - { at: 100 ms, kind: clock_behind, lasts: 3 s }
  - { node: 1, at: 100 ms, kind: clock_ahead, lasts: 3 s }
  - { at: 1 s, kind: freeze, lasts: 600 ms }
expect:
  - { of: node-1, event: session_restored, by: 1 s, never: true }
  - { of: node-2, event: session_restored, by: 1 s, never: true }
  - { of: node-0, event: session_ended grid moved, after: 1600 ms, by: 2 s }
  - { of: client/grid, event: comes back, after: 400 ms, by: 3 s, never: true }
