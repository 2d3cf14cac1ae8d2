# A worker panics twice while running a live session. The session is restored from the store on the
# client's next request, with all acknowledged updates.
name: a worker panic loses no updates
time_limit: 20 s
node:
  workers: 1
  store: { latency: 300us }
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
