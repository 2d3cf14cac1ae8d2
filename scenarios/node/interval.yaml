# With `interval` durability, a node acknowledges an update before it persists it. The crash loses
# the latest ones, and the client sends them again. The run counts them, and checks that none was
# older than the promised 50 ms.
name: a crash loses pending updates
time_limit: 60 s
node: { store: { durability: interval } }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 3 }
    costs: { starts_at: 500 ms, every: 10 ms, updates: 20, costs: 1 }
    client: { reconnects_after: 5 ms }
faults:
  - { at: 575 ms, kind: crash, duration: 10 ms }
