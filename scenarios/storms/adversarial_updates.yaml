# Worst-case updates: they arrive in bursts, mostly hit a few rows, span twelve orders of magnitude
# and add new nonzeros. Every fifth update is followed by a stale one, which must be rejected. The
# node crashes once. In the end, each session's solution must match its client's reference model.
name: bursts, hot rows, extreme magnitudes and stale updates
time_limit: 60 s
node: { workers: 2, store: { latency: 200us } }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 10 }
    costs:
      starts_at: 2 ms
      every: 5 ms
      closed_loop: true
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
    costs: { starts_at: 3 ms, every: 10 ms, closed_loop: true, updates: 40, costs: 20, decades: 6, burst: 20, stale_every: 5 }
    client: { reconnects_after: 5 ms }
faults:
  - { at: 20 ms, kind: crash, duration: 3 ms }
expect:
  - { source: client/grid/costs, event: stale update rejected, by: 1 s }
  - { source: client/wind/costs, event: stale update rejected, by: 1 s }
  - { source: client/grid/costs, event: stale update applied, by: 1 s, never: true }
  - { source: client/wind/costs, event: stale update applied, by: 1 s, never: true }
