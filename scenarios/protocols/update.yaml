# With synchronous durability, an update is applied by a worker, written to the store, and only then
# acknowledged. Subscribers receive the new state without waiting for the store.
name: An update
time_limit: 10 s
node: { store: { latency: 500us } }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 3 }
    method: direct
    verification_interval: 0
    script:
      - { at: 10 ms, action: open }
      - { at: 20 ms, action: subscribe, client: reader }
      - { at: 50 ms, action: update }
replay: { from: 40 ms, actors: true }
