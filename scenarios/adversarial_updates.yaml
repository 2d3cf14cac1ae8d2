# Costs at their worst: changes come in bursts, most of them to a few rows, over twelve powers of ten, new
# nonzeros among them, and every fifth report contradicts what is known and must not count. The node crashes once
# in the middle. In the end each session has solved what its client knows.
name: bursts, hot spots, extremes and contradictions
time_limit: 60 s
node: { workers: 2, store: { durability: sync, latency: 200us } }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 10 }
    costs:
      starts_at: 2 ms
      every: 5 ms
      updates: 60
      costs: 5
      entries: 2
      decades: 12
      burst: 10
      hot_rows: 3
      stale_every: 5
    client: { reconnects_after: 5 ms }
  - name: wind
    system: { kind: convection_diffusion, side: 10, peclet: 10.0 }
    costs: { starts_at: 3 ms, every: 10 ms, updates: 40, costs: 20, decades: 6, burst: 20, stale_every: 5 }
    client: { reconnects_after: 5 ms }
faults:
  - { at: 20 ms, kind: crash, duration: 3 ms }
expect:
  - { source: client/grid/costs, event: contradiction refused, by: 1 s }
  - { source: client/wind/costs, event: contradiction refused, by: 1 s }
  - { source: client/grid/costs, event: contradiction counts, by: 1 s, never: true }
  - { source: client/wind/costs, event: contradiction counts, by: 1 s, never: true }
