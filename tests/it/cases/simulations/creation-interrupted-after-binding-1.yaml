# A node has bound a name, but loses power before the first checkpoint has reached the store. The repeated
# creation must mark the missing session as deleted before it frees the name.
name: an interrupted creation
time_limit: 60 s
nodes: 2
node: { store: { latency: 20 ms } }
sessions:
  - name: grid
    named: true
    system: { kind: resistor_grid, side: 3 }
    costs: { starts_at: 1 ms, every: 10 ms, updates: 2, costs: 1 }
    client: { reconnects_after: 5 ms }
faults: [{ at: 10 ms, kind: power_loss, duration: 10 s }]
expect:
  - { source: client/grid, event: connection lost while opening, by: 11 ms }
  - { source: node-1, event: session_opened grid, by: 5 s }
  - { source: node-1, event: session_restored, by: 5 s, never: true }
