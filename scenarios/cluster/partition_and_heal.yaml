# The owner is partitioned from the other nodes, but keeps its session because it can still reach
# the store. Later it loses the store too, and another node takes over. The subscriber must keep its
# stream throughout.
name: a partition heals
time_limit: 30 s
nodes: 3
node: { store: { latency: 500us, lease: 300 ms } }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 5 }
    costs: { starts_at: 10 ms, every: 30 ms, closed_loop: true, updates: 50, costs: 2, unkeyed_every: 3 }
    client: { reconnects_after: 5 ms, subscriber_node: 1, sender_node: 1 }
faults:
  - { at: 500 ms, kind: cut, duration: 800 ms }
  - { at: 1700 ms, kind: cut, duration: 800 ms }
  - { at: 1700 ms, kind: store_down, node: 0, duration: 800 ms }
expect:
  - { source: node-1, event: session_restored, by: 1700 ms, never: true }
  - { source: node-0, event: costs_accepted, after: 510 ms, by: 1300 ms, never: true }
  - { source: node-0, event: costs_accepted, after: 1300 ms, by: 1500 ms }
  - { source: node-1, event: session_restored, after: 1700 ms, by: 2400 ms }
  - { source: node-0, event: session_ended grid moved, after: 2500 ms, by: 3 s }
  - { source: client/grid, event: reconnected, after: 400 ms, by: 3 s, never: true }
