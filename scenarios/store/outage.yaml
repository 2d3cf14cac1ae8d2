# The store is down for two seconds, while an update is due every millisecond. Nothing is lost, but the
# report must show the outage: half of the updates wait for more than two seconds.
name: an outage of the store
time_limit: 60 s
nodes: 3
node: { store: { latency: 500us, lease: 300 ms } }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 3 }
    costs: { starts_at: 400 ms, every: 1 ms, updates: 200, costs: 1 }
    client: { reconnects_after: 20 ms }
faults:
  - { at: 500 ms, kind: store_down, duration: 2 s }
objectives:
  - { recovery: 2500 ms }
