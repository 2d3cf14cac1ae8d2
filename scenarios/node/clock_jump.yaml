# A node crashes while its wall clock is ten minutes ahead, and again while it is ten minutes
# behind. Its session must be restored both times, and not be treated as expired or as coming from
# the future.
name: wall-clock jumps do not affect recovery
time_limit: 20 s
node:
  workers: 1
  store: { latency: 300us }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 9 }
    costs: { starts_at: 2 ms, every: 2 ms, closed_loop: true, updates: 20, costs: 2 }
    client: { reconnects_after: 3 ms }
faults:
  - { at: 5 ms, kind: clock_ahead, duration: 10 ms }
  - { at: 8 ms, kind: crash, duration: 2 ms }
  - { at: 20 ms, kind: clock_behind, duration: 30 ms }
  - { at: 30 ms, kind: crash, duration: 2 ms }
expect:
  - { source: node-0, event: session_restored grid, after: 10 ms, by: 12 ms }
  - { source: node-0, event: session_restored grid, after: 32 ms, by: 34 ms }
