# A bit of what is kept of a session becomes another, and the node dies before it has written that anew. The
# damage is found when the node is back: the session does not go on from it, and its client begins again.
name: a record that is damaged is never gone on from
time_limit: 20 s
node:
  workers: 1
  store: { durability: sync, latency: 300us }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 9 }
    costs: { starts_at: 2 ms, every: 20 ms, updates: 4, costs: 2 }
    client: { reconnects_after: 3 ms }
faults:
  - { at: 30 ms, kind: bit_flip }
  - { at: 35 ms, kind: crash, duration: 2 ms }
expect:
  - { source: node-0, event: restore_failed, after: 37 ms, by: 38 ms }
  - { source: client/grid, event: begins anew, after: 37 ms, by: 45 ms }
