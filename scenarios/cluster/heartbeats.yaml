# Three idle nodes share a store. One crashes and restarts, one loses its connection to the store,
# and one freezes. The others detect each failure when the lease expires, and rediscover the node as
# soon as it renews the lease.
name: leases detect failed nodes
time_limit: 180 s
nodes: 3
node: { store: { lease: 3 s } }
faults:
  - { node: 2, at: 10 s, kind: crash, duration: 20 s }
  - { node: 1, at: 60 s, kind: store_down, duration: 15 s }
  - { node: 0, at: 115 s, kind: freeze, duration: 15 s }
expect:
  - { source: node-0, event: "peer_found 10.0.0.2:3000", by: 2 s }
  - { source: node-0, event: "peer_found 10.0.0.3:3000", by: 2 s }
  - { source: node-1, event: "peer_lost 10.0.0.3:3000", after: 10 s, by: 15 s }
  - { source: node-0, event: "peer_lost 10.0.0.3:3000", after: 10 s, by: 15 s }
  - { source: node-0, event: "peer_found 10.0.0.3:3000", after: 30 s, by: 32 s }
  - { source: node-0, event: "peer_lost 10.0.0.2:3000", after: 60 s, by: 65 s }
  - { source: node-0, event: "peer_found 10.0.0.2:3000", after: 75 s, by: 77 s }
  - { source: node-1, event: "peer_found 10.0.0.1:3000", after: 60 s, by: 110 s, never: true }
  - { source: node-0, event: "peer_lost 10.0.0.3:3000", after: 35 s, by: 110 s, never: true }
  - { source: node-1, event: "peer_lost 10.0.0.1:3000", after: 115 s, by: 120 s }
  - { source: node-2, event: "peer_lost 10.0.0.1:3000", after: 115 s, by: 120 s }
  - { source: node-1, event: "peer_found 10.0.0.1:3000", after: 130 s, by: 132 s }
  - { source: node-0, event: "peer_lost 10.0.0.2:3000", after: 115 s, by: 130 s, never: true }
