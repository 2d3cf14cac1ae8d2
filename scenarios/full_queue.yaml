# For 20 ms as many changes wait for a session as may. Whoever sends more is told so, comes again, and in the end
# every change counts once.
name: a queue that is full for a while
time_limit: 20 s
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 6 }
    costs: { starts_at: 5 ms, every: 2 ms, updates: 10, costs: 2 }
    client: { reconnects_after: 3 ms }
faults:
  - { at: 10 ms, kind: queue_full, duration: 20 ms }
expect:
  - { source: client/grid/costs, event: "update 4 not answered", after: 10 ms, by: 30 ms }
  - { source: client/grid/costs, event: "update 4 counts", after: 30 ms, by: 40 ms }
  - { source: client/grid/costs, event: "update 10 counts", by: 100 ms }
