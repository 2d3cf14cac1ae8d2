# A persistent session reaches its idle timeout, and is evicted to the store. The next request
# restores it in a new epoch.
name: Eviction and restore
time_limit: 60 s
node: { idle_timeout: 12 s, store: { latency: 500us } }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 3 }
    method: direct
    verification_interval: 0
    persistent: true
    script:
      - { at: 10 ms, action: open }
      - { at: 20 ms, action: update }
      - { at: 29 s, action: read }
replay: { from: 500 ms, actors: true }
