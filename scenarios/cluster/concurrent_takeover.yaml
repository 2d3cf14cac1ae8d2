# The owner crashes while the subscriber's node and the sender's node are frozen. Both resume at the
# same instant and try to take over the session. One wins, and the other relays to it.
name: two nodes race to take over a session
time_limit: 30 s
nodes: 3
node: { store: { latency: 500us, lease: 300 ms } }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 5 }
    costs: { starts_at: 10 ms, every: 30 ms, closed_loop: true, updates: 25, costs: 2, unkeyed_every: 3 }
    client: { reconnects_after: 5 ms, subscriber_node: 1, sender_node: 2 }
faults:
  - { node: 1, at: 500 ms, kind: freeze, duration: 50 ms }
  - { node: 2, at: 500 ms, kind: freeze, duration: 50 ms }
  - { at: 545 ms, kind: crash, duration: 2 s }
expect:
  - { source: node-1, event: session_restored, after: 550 ms, by: 600 ms }
  - { source: node-2, event: session_restored, by: 3 s, never: true }
  - { source: client/grid, event: reconnected, after: 400 ms, by: 3 s, never: true }
