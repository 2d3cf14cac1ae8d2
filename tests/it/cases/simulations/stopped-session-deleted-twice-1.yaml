# A failover undoes the deletion of a lost session, but not the mark that it is behind. The node used to
# acknowledge the second deletion without writing it, so the session held its name for good.
name: a stopped session is deleted twice
time_limit: 20 s
nodes: 2
node: { store: { replicas: 0 } }
sessions:
  - name: grid
    named: true
    system: { kind: resistor_grid, side: 3 }
    costs: { starts_at: 100 ms, every: 400 ms, updates: 6, costs: 1 }
    client: { reconnects_after: 300 ms }
faults:
  - { at: 400 ms, kind: replicas_stall, duration: 850 ms }
  - { at: 1200 ms, kind: primary_fails }
  - { at: 1500 ms, kind: replicas_stall, duration: 1500 ms }
  - { at: 2900 ms, kind: primary_fails }
expect:
  - { source: client/grid, event: "rejected: session grid is damaged", after: 1500 ms, by: 2900 ms }
  - { source: client/grid, event: "rejected: session grid is damaged", after: 2900 ms, by: 6 s }
