# Six hours with a random fault every few minutes. Two clients send an update every minute or two,
# and start over if a corrupted record destroys their session. Both must finish within the time
# limit.
name: a day of mixed faults
time_limit: 12 h
node:
  workers: 1
  heavy_workers: 1
  store: { durability: interval, latency: 500us }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 8 }
    costs: { starts_at: 1 s, every: 60 s, closed_loop: true, updates: 300, costs: 2 }
    client: { reconnects_after: 5 s }
  - name: wind
    system: { kind: convection_diffusion, side: 10, peclet: 10.0 }
    costs: { starts_at: 30 s, every: 120 s, closed_loop: true, updates: 150, costs: 1, entries: 1 }
    client: { reconnects_after: 20 s }
random_faults: { max_count: 200, within: 6 h, duration: 60 s }
random_storms: { max_count: 1, within: 5 h, duration: 200 ms, rate: 200 }
