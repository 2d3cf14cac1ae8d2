# A node relays a stream while it cannot renew its lease, and the owner changes. The subscriber used to
# receive a frame twice.
name: a stream is relayed by a node without a lease
time_limit: 60 s
nodes: 3
node: { store: { lease: 300 ms } }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 3 }
    costs: { starts_at: 10 ms, every: 50 ms, updates: 24, costs: 1 }
    client: { reconnects_after: 5 ms, subscriber_node: 2, sender_node: 1 }
faults:
  - { at: 260 ms, kind: lease_down, node: 2, duration: 600 ms }
  - { at: 550 ms, kind: power_loss, node: 0, duration: 1 s }
expect:
  - { source: node-1, event: peer_lost 10.0.0.3, by: 860 ms }
  - { source: node-1, event: session_restored grid, after: 550 ms, by: 860 ms }
