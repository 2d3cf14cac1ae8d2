# The store is unreachable for a while as a client sends updates. The client is notified that its
# updates are not durable, continues, and is notified when they are durable again. The node then
# crashes and must lose nothing.
name: a temporary store outage
time_limit: 60 s
node:
  workers: 1
  store: { latency: 300us }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 9 }
    costs: { starts_at: 2 ms, every: 100 ms, updates: 40, costs: 2 }
    client: { reconnects_after: 3 ms }
faults:
  - { at: 150 ms, kind: store_down, duration: 1.2 s }
  - { at: 3.55 s, kind: crash, duration: 50 ms }
expect:
  - { source: node-0, event: durability_lost grid, after: 150 ms, by: 300 ms }
  - { source: node-0, event: session_restored grid, after: 3.6 s, by: 3.7 s }
