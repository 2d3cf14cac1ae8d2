# The store loses updates 9 and 10, and their owner crashes before it notices.
name: two versions are destroyed
time_limit: 10 s
nodes: 2
node:
  cores: 64
  cpu_costs: { factor: 0 }
  workers: 2
  heavy_workers: 1
  picoseconds_per_nonzero: 1500
  store: { durability: sync, lease: 300 ms }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 3 }
    costs: { starts_at: 1 ms, every: 50 ms, closed_loop: true, updates: 20, costs: 1 }
    client: { reconnects_after: 10 ms }
faults:
  - { at: 480 ms, kind: primary_fails }
  - { at: 481 ms, kind: crash, duration: 100 ms }
