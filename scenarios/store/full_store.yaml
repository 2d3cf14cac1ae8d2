# The updates of `small` fill the store, most of which `large` occupies. While the store is full, a
# node crashes, its session is taken over, and `late` cannot be opened. Deleting `large` makes room.
name: the store fills up
time_limit: 20 s
nodes: 3
node: { store: { latency: 500us, capacity: 23000, lease: 300 ms } }
sessions:
  - name: large
    system: { kind: resistor_grid, side: 15 }
    costs: { starts_at: 1 ms, every: 2 s, closed_loop: true, updates: 1, costs: 1 }
    client: { reconnects_after: 10 ms }
  - name: small
    node: 1
    system: { kind: resistor_grid, side: 4 }
    costs: { starts_at: 10 ms, every: 10 ms, closed_loop: true, updates: 60, costs: 4, unkeyed_every: 5 }
    client: { reconnects_after: 50 ms }
  - name: late
    node: 2
    system: { kind: resistor_grid, side: 4 }
    costs: { starts_at: 1 s, every: 10 ms, closed_loop: true, updates: 3, costs: 1 }
    client: { opens_at: 1 s, reconnects_after: 100 ms }
faults:
  - { at: 1200 ms, kind: crash, duration: 3 s }
expect:
  - { source: node-1, event: store_failing the store is full, by: 1 s }
  - { source: client/late, event: rejected, after: 1 s, by: 1100 ms }
  - { source: node-1, event: session_restored large, after: 1200 ms, by: 1900 ms }
  - { source: client/small, event: finished, after: 2 s, by: 8 s }
