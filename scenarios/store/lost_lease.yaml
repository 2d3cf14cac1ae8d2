# An outage of the store makes all leases expire, and it ends a little later for the owner. The other nodes
# give it time to renew its lease, so the session stays where it is.
name: all leases expire in an outage
time_limit: 10 s
nodes: 3
node: { store: { latency: 500us, lease: 300 ms } }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 5 }
    costs: { starts_at: 1 ms, every: 50 ms, closed_loop: true, updates: 12, costs: 1 }
    client: { reconnects_after: 1 ms, sender_node: 1 }
faults:
  - { at: 350 ms, kind: store_down, duration: 500 ms }
  - { at: 350 ms, kind: store_down, node: 0, duration: 560 ms }
expect:
  - { source: node-1, event: peer_lost 10.0.0.1, by: 910 ms }
  - { source: node-1, event: session_restored, by: 2 s, never: true }
  - { source: node-2, event: session_restored, by: 2 s, never: true }
