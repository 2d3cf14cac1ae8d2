# A subscriber disconnects and misses an update. It subscribes again from the next sequence number,
# and receives the missed frames before the new ones.
name: A resumed stream
time_limit: 10 s
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 3 }
    method: direct
    verification_interval: 0
    script:
      - { at: 10 ms, action: open }
      - { at: 20 ms, action: subscribe, client: reader }
      - { at: 30 ms, action: disconnect, client: reader }
      - { at: 40 ms, action: update }
      - { at: 50 ms, action: subscribe, client: reader }
      - { at: 60 ms, action: update }
replay: { from: 15 ms }
