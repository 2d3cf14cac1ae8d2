# A session ends with a failed write. The node used to report its store as failing from then on.
name: a session ends while its write fails
time_limit: 20 s
nodes: 2
node:
  cores: 64
  cpu_costs: { factor: 0 }
  workers: 2
  heavy_workers: 1
  picoseconds_per_nonzero: 1500
  retention: 0 s
  store: { durability: interval, lease: 300 ms }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 3 }
    time_budget: 750 ms
    costs: { starts_at: 680 ms, every: 10 ms, updates: 3, costs: 1 }
faults:
  - { at: 685 ms, kind: store_down, duration: 400 ms }
expect:
  - { source: node-0, event: store_recovered, by: 2 s }
  - { source: node-0, event: session_ended grid, after: 690 ms, by: 850 ms }
