# The costs (entries of b) of a real power grid are updated 2,000 times per second, eight at a time,
# for a tenth of a second. Every state published during the storm solves a version that is at most a
# few updates old.
name: a cost storm on a real power grid
time_limit: 10 s
node: { workers: 1 }
sessions:
  - name: ieee118
    system: { kind: file, path: systems/ieee118.mtx }
    costs: { starts_at: 10 ms, every: 500us, updates: 200, costs: 8, magnitude: 0.01 }
