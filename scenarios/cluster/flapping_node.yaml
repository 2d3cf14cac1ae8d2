# A node fails and recovers in many different ways, each time before its lease expires. The
# subscriber on another node must keep its stream.
name: a flapping node
time_limit: 30 s
nodes: 3
node: { store: { latency: 500us, lease: 300 ms } }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 5 }
    costs: { starts_at: 10 ms, every: 30 ms, closed_loop: true, updates: 50, costs: 2, unkeyed_every: 3 }
    client: { reconnects_after: 5 ms, subscriber_node: 1, sender_node: 2 }
faults:
  - { at: 400 ms, kind: lost_replies, duration: 50 ms }
  - { at: 550 ms, kind: one_way_cut, peer: 2, duration: 100 ms }
  - { at: 700 ms, kind: power_loss, duration: 50 ms }
  - { at: 900 ms, kind: slow_peer, duration: 100 ms }
  - { at: 1100 ms, kind: crash, duration: 50 ms }
  - { at: 1200 ms, kind: crash, duration: 50 ms }
  - { at: 1300 ms, kind: restart, duration: 50 ms }
expect:
  # After a power loss, the node is back before its lease has expired. After a crash, its port refuses
  # connections, so another node takes over at once.
  - { source: node-0, event: restarted with 1 session, after: 700 ms, by: 800 ms }
  - { source: node-0, event: restarted with 0 sessions, after: 1100 ms, by: 1200 ms }
  - { source: client/grid, event: reconnected, after: 400 ms, by: 3 s, never: true }
