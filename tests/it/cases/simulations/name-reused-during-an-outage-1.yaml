# A node that cannot reach the store has cached a name, which is then deleted and created again. It used to
# resolve the name from its cache.
name: a name is reused while one node cannot reach the store
time_limit: 60 s
nodes: 3
node: { store: { lease: 300 ms } }
sessions:
  - name: grid
    persistent: true
    system: { kind: resistor_grid, side: 3 }
    reuse: { steps: 12, every: 100 ms }
faults: [{ at: 600 ms, kind: store_down, node: 2, duration: 5 s }]
expect:
  - { source: node-2, event: store_failing, by: 2 s }
  - { source: client/grid, event: deleted the session, after: 600 ms, by: 5600 ms }
