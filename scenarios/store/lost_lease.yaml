# The store loses all data while the owner is frozen for a third of its lease. The client fails over
# to another node, which knows neither the session nor its owner and must wait until the owner has
# rewritten it.
name: the store loses the lease of a briefly frozen node
time_limit: 10 s
nodes: 3
node: { store: { latency: 500us, lease: 300 ms } }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 5 }
    costs: { starts_at: 1 ms, every: 50 ms, closed_loop: true, updates: 12, costs: 1 }
    client: { reconnects_after: 1 ms }
faults:
  - { at: 390 ms, kind: freeze, duration: 100 ms }
  - { at: 402 ms, kind: partition, duration: 100 ms }
  - { at: 395 ms, kind: store_loses_all }
