# A client deletes a session that the store has lost, and a second failover undoes that. The node used to
# report the session as unknown from then on, so that no creation could free its name.
name: a failover undoes the deletion of a damaged session
time_limit: 20 s
nodes: 2
node: { store: { replicas: 0 } }
sessions:
  - name: grid
    named: true
    system: { kind: resistor_grid, side: 3 }
    costs: { starts_at: 100 ms, every: 400 ms, updates: 6, costs: 1 }
    client: { reconnects_after: 10 ms }
faults:
  - { at: 400 ms, kind: replicas_stall, duration: 3 s }
  - { at: 1200 ms, kind: primary_fails }
  - { at: 2400 ms, kind: primary_fails }
expect:
  - { source: client/grid, event: "rejected: session", after: 1200 ms, by: 2400 ms }
  - { source: node-0, event: session_lost, after: 2400 ms, by: 4 s }
