# Four nodes are restarted gracefully, one after another. The subscriber must reconnect only once,
# when its own node restarts.
name: a rolling restart
time_limit: 30 s
nodes: 4
node: { store: { latency: 500us, lease: 300 ms } }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 5 }
    costs: { starts_at: 10 ms, every: 30 ms, closed_loop: true, updates: 50, costs: 2, unkeyed_every: 3 }
    client: { reconnects_after: 5 ms, subscriber_node: 3, sender_node: 1 }
faults:
  - { node: 0, at: 400 ms, kind: restart, duration: 50 ms }
  - { node: 1, at: 800 ms, kind: restart, duration: 50 ms }
  - { node: 2, at: 1200 ms, kind: restart, duration: 50 ms }
  - { node: 3, at: 1600 ms, kind: restart, duration: 50 ms }
expect:
  - { source: node-0, event: session_ended grid draining, after: 400 ms, by: 410 ms }
  - { source: client/grid, event: reconnected, after: 400 ms, by: 1600 ms, never: true }
  - { source: client/grid, event: reconnected, after: 1600 ms, by: 1700 ms }
