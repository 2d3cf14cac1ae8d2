# A bit of a stored record is flipped, and the node crashes before rewriting it. The corruption is
# detected on restart: the session is not restored, and its client starts over.
name: a corrupted record is never restored
time_limit: 20 s
node:
  workers: 1
  store: { latency: 300us }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 9 }
    costs: { starts_at: 2 ms, every: 20 ms, closed_loop: true, updates: 4, costs: 2 }
    client: { reconnects_after: 3 ms }
faults:
  - { at: 30 ms, kind: bit_flip }
  - { at: 35 ms, kind: crash, duration: 2 ms }
expect:
  - { source: node-0, event: restore_failed, after: 37 ms, by: 38 ms }
  - { source: client/grid, event: starting over, after: 37 ms, by: 45 ms }
