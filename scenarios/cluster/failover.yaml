# The owner of a session crashes while a client sends updates through another node. A surviving node
# takes the session over, and every update is applied exactly once.
name: a session fails over
time_limit: 2 s
nodes: 3
node:
  workers: 1
  store: { latency: 500us, lease: 300 ms }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 9 }
    costs: { starts_at: 5 ms, every: 10 ms, updates: 100, costs: 2, entries: 1 }
    client: { reconnects_after: 10 ms, subscriber_node: 1, sender_node: 2 }
faults:
  - { at: 500 ms, kind: crash, node: 0, duration: 600 ms }
expect:
  - { source: node-1, event: session_restored grid, after: 500 ms, by: 1 s }
