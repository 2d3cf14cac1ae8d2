# Clients delete their sessions and use the names again, by a new creation or by an export and an
# import, while the store fails over and its connections hang one at a time. Every node must serve the
# latest session of a name, and no deleted one. Run this over many seeds.
name: names are reused during failovers
time_limit: 120 s
nodes: 3
max_nodes: 4
node:
  workers: 1
  heavy_workers: 1
  picoseconds_per_nonzero: 100000
  store: { latency: 500us, lease: 300 ms }
sessions:
  - name: grid
    persistent: true
    system: { kind: resistor_grid, side: 3 }
    reuse: { steps: 28, every: 50 ms }
  # A negative diagonal entry makes the preconditioner unsuitable until the next update.
  - name: plate
    system: { kind: poisson_2d, side: 4 }
    method: bicgstab
    preconditioner: amg
    reuse: { steps: 16, every: 90 ms }
# After each failover, one node keeps its lease but cannot reach the data.
faults:
  - { at: 700 ms, kind: store_fails_over, node: 0, duration: 1700 ms }
  - { at: 2600 ms, kind: store_fails_over, node: 1, duration: 700 ms }
random_faults: { max_count: 10, within: 3 s, duration: 1200 ms }
