# Writes wait for no replica, and one that lacks two durable updates is promoted. The owner ends the
# session, reports the loss and saves its copy. No node serves the older records.
name: a replica that is behind is promoted
time_limit: 60 s
nodes: 2
node: { store: { replicas: 0 } }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 4 }
    costs: { starts_at: 100 ms, every: 400 ms, updates: 12, costs: 1 }
    client: { reconnects_after: 10 ms }
faults:
  - { at: 400 ms, kind: replicas_stall, duration: 1 s }
  - { at: 1200 ms, kind: primary_fails }
expect:
  - { source: node-0, event: session_ended grid lost, by: 5 s }
