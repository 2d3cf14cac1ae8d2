# A node dies twice under a client that changes costs, once for longer than its client waits to come back, and
# is restarted in order. Every change that was acknowledged counts in the end, once, and the client has missed
# no frame that it was not told of.
name: a crash is survived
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
  - { at: 6.2 ms, kind: crash, duration: 2 ms }
  - { at: 20 ms, kind: crash, duration: 30 ms }
  - { at: 55 ms, kind: restart, duration: 1 ms }
