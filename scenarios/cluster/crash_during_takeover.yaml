# The owner crashes. The node that takes over also crashes, before its slow store has acknowledged
# the first write. The subscriber's node is frozen in the meantime, and then takes over the session.
name: a node crashes during a takeover
time_limit: 30 s
nodes: 3
node: { store: { latency: 500us, lease: 300 ms } }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 5 }
    costs: { starts_at: 10 ms, every: 30 ms, closed_loop: true, updates: 25, costs: 2, unkeyed_every: 3 }
    client: { reconnects_after: 5 ms, subscriber_node: 2, sender_node: 1 }
faults:
  - { node: 1, at: 490 ms, kind: store_slow, duration: 200 ms }
  - { node: 2, at: 490 ms, kind: freeze, duration: 100 ms }
  - { at: 500 ms, kind: crash, duration: 2 s }
  - { node: 1, at: 549 ms, kind: crash, duration: 2 s }
expect:
  - { source: node-1, event: session_restored, after: 500 ms, by: 549 ms }
  - { source: node-2, event: session_restored, after: 549 ms, by: 900 ms }
  - { source: client/grid, event: reconnected, after: 400 ms, by: 3 s, never: true }
