# The owner dies while two nodes stand still, one with its listener and one with its sender. Both wake in the same
# instant and want the session. One gets it, and the other relays to that one.
name: two nodes take a session up at once
time_limit: 30 s
nodes: 3
node: { store: { durability: sync, latency: 500us, lease: 300 ms } }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 5 }
    costs: { starts_at: 10 ms, every: 30 ms, updates: 25, costs: 2, unnamed_every: 3 }
    client: { returns_after: 5 ms, listens_at: 1, sends_to: 2 }
faults:
  - { node: 1, at: 500 ms, kind: freeze, lasts: 50 ms }
  - { node: 2, at: 500 ms, kind: freeze, lasts: 50 ms }
  - { at: 545 ms, kind: crash, lasts: 2 s }
expect:
  - { of: node-1, event: session_restored, after: 550 ms, by: 600 ms }
  - { of: node-2, event: session_restored, by: 3 s, never: true }
  - { of: client/grid, event: comes back, after: 400 ms, by: 3 s, never: true }
