# Three nodes are upgraded one at a time, while a client keeps sending updates. Inputs are the
# feature that the previous version lacks, so `lines` opens only when the last such node has stopped.
# node-1 can go back before that, but not afterward.
name: a rolling upgrade
time_limit: 30 s
nodes: 3
previous_version: true
node: { store: { latency: 500us } }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 5 }
    costs: { starts_at: 10 ms, every: 50 ms, closed_loop: true, updates: 60, costs: 2 }
    client: { reconnects_after: 5 ms, subscriber_node: 2, sender_node: 1 }
  - name: lines
    system: { kind: network, buses: 6 }
    inputs: { honest: 2, byzantine: 1, bridges: 2, rounds: 5, every: 100 ms }
faults:
  - { at: 400 ms, kind: upgrade, node: 0, duration: 50 ms }
  - { at: 800 ms, kind: upgrade, node: 1, duration: 50 ms }
  - { at: 1200 ms, kind: downgrade, node: 1, duration: 50 ms }
  - { at: 1600 ms, kind: upgrade, node: 1, duration: 50 ms }
  - { at: 2000 ms, kind: upgrade, node: 2, duration: 50 ms }
  - { at: 2400 ms, kind: downgrade, node: 1, duration: 50 ms }
expect:
  - { source: node-0, event: session_opened lines, by: 2000 ms, never: true }
  - { source: node-0, event: session_opened lines, after: 2000 ms, by: 2100 ms }
  - { source: node-1, event: refused by the store, by: 2400 ms, never: true }
  - { source: node-1, event: refused by the store, after: 2400 ms, by: 2500 ms }
