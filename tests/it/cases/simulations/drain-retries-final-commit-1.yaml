# The store is unreachable when a draining node makes its final commit, and returns soon after. The node
# used to try only once, and dropped the updates that it had acknowledged as pending.
name: the store returns after the first attempt at a final commit
time_limit: 60 s
nodes: 2
node: { store: { durability: interval } }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 3 }
    costs: { starts_at: 1100 ms, every: 2 ms, updates: 8, costs: 1 }
    client: { reconnects_after: 10 ms }
faults:
  - { at: 1105 ms, kind: store_down, node: 0, duration: 220 ms }
  - { at: 1105 ms, kind: restart, node: 0, duration: 1 s }
expect:
  - { source: node-0, event: store_failing, by: 1200 ms }
  - { source: node-1, event: session_restored grid at version 3, after: 1325 ms, by: 2 s }
