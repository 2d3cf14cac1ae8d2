# A worker fails twice while it has a live session in hand. The session comes back from the store, with all that
# was acknowledged, as soon as its client wants something of it.
name: a worker fails and nothing is lost
time_limit: 20 s
node:
  workers: 1
  store: { durability: sync, latency: 300us }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 9 }
    costs: { starts_at: 2 ms, every: 1 ms, updates: 20, costs: 2, entries: 1 }
    client: { reconnects_after: 3 ms }
faults:
  - { at: 6 ms, kind: worker_panic }
  - { at: 20 ms, kind: worker_panic }
expect:
  - { source: node-0, event: session_restored grid, after: 6 ms, by: 15 ms }
  - { source: node-0, event: session_restored grid, after: 20 ms, by: 40 ms }
