# Writing the session takes several leases. Its owner must keep its lease, and no other node may take the
# session or miss it.
name: a write takes longer than the lease
time_limit: 20 s
nodes: 3
node: { store: { latency: 500us, bandwidth: 20000, lease: 300 ms } }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 15 }
    costs: { starts_at: 2 s, every: 3 s, closed_loop: true, updates: 2, costs: 1 }
    client: { reconnects_after: 10 ms, subscriber_node: 1, sender_node: 2 }
expect:
  - { source: node-1, event: peer_lost 10.0.0.1, by: 5 s, never: true }
  - { source: client/grid, event: session not found, by: 5 s, never: true }
  - { source: client/grid/costs, event: update 2 applied at version 2, after: 5 s, by: 5100 ms }
