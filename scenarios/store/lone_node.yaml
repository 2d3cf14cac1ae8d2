# Node 0 is the only node when it is cut off from the store. Node 1 then starts and takes over its
# session. Node 0 does not know of node 1, and must still stop accepting updates with its lease.
name: a lone node loses its lease while another starts
time_limit: 20 s
nodes: 2
node: { store: { latency: 500us, lease: 300 ms } }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 5 }
    costs: { starts_at: 1 ms, every: 1 s, closed_loop: true, updates: 4, costs: 1 }
    client: { reconnects_after: 50 ms }
faults:
  - { node: 1, at: 10 ms, kind: crash, duration: 1100 ms }
  - { at: 650 ms, kind: store_down, node: 0, duration: 2 s }
expect:
  - { source: node-0, event: peer_lost, by: 650 ms }
  - { source: node-1, event: session_restored grid, after: 900 ms, by: 2 s }
  - { source: node-0, event: costs_accepted, after: 900 ms, by: 3 s, never: true }
