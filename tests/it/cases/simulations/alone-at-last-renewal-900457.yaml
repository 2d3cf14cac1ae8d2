# Node 2 sees no other lease when it is cut off from the store, and the other nodes return. It used to
# keep accepting updates beside the new owner.
name: a node is alone at its last renewal
time_limit: 10 s
nodes: 3
node:
  cores: 64
  cpu_costs: { factor: 0 }
  workers: 1
  heavy_workers: 1
  picoseconds_per_nonzero: 100000
  store:
    durability: sync
    latency: 500 us
    lease: 300 ms
sessions:
- name: dominant
  node: 1
  system:
    kind: diagonally_dominant
    unknowns: 30
    nonzeros: 120
  method: hybrid
  client:
    opens_at: 2 ms
    reconnects_after: 20 ms
    load_balanced: true
  costs:
    starts_at: 3 ms
    every: 50 ms
    closed_loop: true
    updates: 18
    costs: 1
    entries: 0
    magnitude: 0.1
    unkeyed_every: 2
faults:
- node: 1
  at: 620 ms
  kind: restart
  duration: 496.589 ms
- node: 0
  at: 760 ms
  kind: store_down
  duration: 460.07 ms
- node: 2
  at: 1.123 s
  kind: store_down
  duration: 870.396 ms
expect:
  - { source: node-2, event: peer_lost 10.0.0.1, after: 760 ms, by: 1123 ms }
  - { source: node-2, event: peer_found, after: 1 s, by: 1900 ms, never: true }
  - { source: node-2, event: session_ended dominant moved, by: 2100 ms }
