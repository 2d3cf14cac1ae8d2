# A session's update queue is full for 20 ms. The sender is rejected and retries, and in the end
# every update is applied exactly once.
name: a temporarily full update queue
time_limit: 20 s
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 6 }
    costs: { starts_at: 5 ms, every: 2 ms, updates: 10, costs: 2 }
    client: { reconnects_after: 3 ms }
faults:
  - { at: 10 ms, kind: queue_full, duration: 20 ms }
expect:
  - { source: client/grid/costs, event: "update 4 got no response", after: 10 ms, by: 30 ms }
  - { source: client/grid/costs, event: "update 4 applied", after: 30 ms, by: 40 ms }
  - { source: client/grid/costs, event: "update 10 applied", by: 100 ms }
