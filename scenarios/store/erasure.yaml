# The store loses all data, as after FLUSHALL. The owner's next write fails, so it ends the session,
# reports the loss and saves its copy. The client starts over.
name: the store is erased
time_limit: 60 s
nodes: 2
node: { store: {} }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 4 }
    costs: { starts_at: 100 ms, every: 400 ms, updates: 12, costs: 1 }
    client: { reconnects_after: 10 ms }
faults:
  - { at: 1200 ms, kind: store_loses_all }
expect:
  - { source: node-0, event: store_erased, by: 5 s }
