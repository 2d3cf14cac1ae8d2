# A repeated creation finds a session that cannot be restored. It holds its name until it is deleted.
name: a creation finds a corrupt session
time_limit: 60 s
nodes: 2
node: { store: { lease: 300 ms } }
sessions:
  - name: grid
    persistent: true
    system: { kind: resistor_grid, side: 3 }
    reuse: { steps: 5, every: 200 ms }
faults:
  - { at: 10 ms, kind: bit_flip }
  - { at: 11 ms, kind: crash, node: 1 }
expect:
  - { source: node-1, event: "restarted with 0 sessions, 1 unreadable", by: 20 ms }
  - { source: client/grid, event: deleted a damaged session, by: 2 s }
