# While a client sends updates, the node crashes twice, once for longer than the client's reconnect
# delay, and is then restarted gracefully. Every acknowledged update must be applied exactly once,
# and every gap in the stream must be reported.
name: a session survives crashes
time_limit: 20 s
node:
  workers: 1
  store: { latency: 300us }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 9 }
    costs: { starts_at: 2 ms, every: 1 ms, updates: 60, costs: 2, entries: 1 }
    client: { reconnects_after: 3 ms }
faults:
  - { at: 6.2 ms, kind: crash, duration: 2 ms }
  - { at: 20 ms, kind: crash, duration: 30 ms }
  - { at: 55 ms, kind: restart, duration: 1 ms }
