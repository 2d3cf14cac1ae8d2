# The wall clocks of three nodes differ by up to twenty minutes. No node may take over the session
# while its owner is running. When the owner freezes for two lease periods, failover works as it
# does with correct clocks.
name: clock skew does not affect ownership
time_limit: 30 s
nodes: 3
node: { store: { latency: 500us, lease: 300 ms } }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 5 }
    costs: { starts_at: 10 ms, every: 30 ms, closed_loop: true, updates: 50, costs: 2, unkeyed_every: 3 }
    client: { reconnects_after: 5 ms, subscriber_node: 1, sender_node: 1 }
faults:
  - { at: 100 ms, kind: clock_behind, duration: 3 s }
  - { node: 1, at: 100 ms, kind: clock_ahead, duration: 3 s }
  - { at: 1 s, kind: freeze, duration: 600 ms }
expect:
  - { source: node-1, event: session_restored, by: 1 s, never: true }
  - { source: node-2, event: session_restored, by: 1 s, never: true }
  - { source: node-0, event: session_ended grid moved, after: 1600 ms, by: 2 s }
  - { source: client/grid, event: reconnected, after: 400 ms, by: 3 s, never: true }
