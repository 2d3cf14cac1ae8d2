# A name is used again on the new primary while a node that is cut off with the former one still has its
# lease. That node used to resolve the name, and even to bind it, on the former primary.
name: a name is reused while a zone is cut off
time_limit: 60 s
nodes: 3
node: { store: { lease: 300 ms } }
sessions:
  - name: grid
    persistent: true
    system: { kind: resistor_grid, side: 3 }
    reuse: { steps: 20, every: 100 ms }
faults: [{ at: 1100 ms, kind: zone_cut, node: 2, duration: 8 s }]
expect:
  - { source: node-2, event: store_failing too few replicas, by: 3 s }
  - { source: client/grid, event: deleted the session, after: 1100 ms, by: 9 s }
