# Three to seven nodes with random faults of the nodes, the network and the store. Clients subscribe
# on one node and send to another, or use a load balancer. Some updates have no idempotency key. Run
# this over many seeds.
name: any node serves any session
time_limit: 60 s
nodes: 3
max_nodes: 7
node:
  workers: 1
  heavy_workers: 1
  picoseconds_per_nonzero: 100000
  store: { latency: 500us, bandwidth: 1000000, lease: 300 ms }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 5 }
    costs: { starts_at: 1 ms, every: 40 ms, closed_loop: true, updates: 16, costs: 2, entries: 1, unkeyed_every: 1 }
    client: { reconnects_after: 10 ms, subscriber_node: 1, sender_node: 2 }
  - name: dominant
    named: true
    node: 1
    system: { kind: diagonally_dominant, unknowns: 30, nonzeros: 120 }
    costs: { starts_at: 3 ms, every: 50 ms, closed_loop: true, updates: 18, costs: 3, unkeyed_every: 2 }
    client: { opens_at: 2 ms, reconnects_after: 20 ms, load_balanced: true }
  # The subscriber stays on the first owner and reads slowly.
  - name: wind
    named: true
    persistent: true
    node: 2
    system: { kind: convection_diffusion, side: 4, peclet: 10.0 }
    costs: { starts_at: 5 ms, every: 200 ms, closed_loop: true, updates: 18, costs: 1, burst: 3 }
    client: { reconnects_after: 5 ms, pause: 30 ms, sender_node: 0 }
random_faults: { max_count: 10, within: 1200 ms, duration: 900 ms }
random_storms: { max_count: 1, within: 1 s, duration: 200 ms, rate: 200 }
