# Three to seven nodes, and all that can befall them, their links and their store. Clients listen at one node and send
# to another, or are behind a load balancer. Some of their updates have no name. To be run over many seeds.
name: any node answers for any session
time_limit: 60 s
nodes: 3
nodes_at_most: 7
node:
  workers: 1
  picoseconds_per_nonzero: 100000
  store: { durability: sync, latency: 500us, lease: 300 ms }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 5 }
    costs: { starts_at: 1 ms, every: 40 ms, updates: 16, costs: 2, entries: 1, unnamed_every: 1 }
    client: { returns_after: 10 ms, listens_at: 1, sends_to: 2 }
  - name: dominant
    node: 1
    system: { kind: diagonally_dominant, unknowns: 30, nonzeros: 120 }
    costs: { starts_at: 3 ms, every: 50 ms, updates: 18, costs: 3, unnamed_every: 2 }
    client: { opens_at: 2 ms, returns_after: 20 ms, balanced: true }
  # Its listener stays at the first owner, and reads slowly.
  - name: wind
    node: 2
    system: { kind: convection_diffusion, side: 4, peclet: 10.0 }
    costs: { starts_at: 5 ms, every: 200 ms, updates: 18, costs: 1, burst: 3 }
    client: { returns_after: 5 ms, pause: 30 ms, sends_to: 0 }
drawn_faults: { at_most: 10, within: 1200 ms, lasts: 900 ms }
