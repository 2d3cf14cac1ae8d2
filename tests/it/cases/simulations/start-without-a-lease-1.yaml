# Node 0 restarts while it cannot renew a lease, and restores a session that node 1 then takes over. Node 0
# used to serve its old state once it had its first lease, because it never compared it with the store.
name: a node starts without a lease
time_limit: 10 s
nodes: 2
node: { store: { lease: 300 ms } }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 3 }
    costs: { starts_at: 2 s, every: 100 ms, updates: 2, costs: 1 }
    client: { reconnects_after: 10 ms, subscriber_node: 1, sender_node: 1 }
faults:
  - { at: 410 ms, kind: power_loss, duration: 50 ms }
  - { at: 420 ms, kind: lease_down, duration: 1 s }
expect:
  - { source: node-0, event: session_restored grid, after: 450 ms, by: 500 ms }
  - { source: node-1, event: session_restored grid, after: 460 ms, by: 1400 ms }
  - { source: node-0, event: session_ended grid moved, after: 1400 ms, by: 1600 ms }
