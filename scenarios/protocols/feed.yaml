# An update is appended to a feed once, and delivered to every session that follows the feed.
name: A feed
time_limit: 10 s
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 3 }
    method: direct
    verification_interval: 0
    feed: loads
    script:
      - { at: 10 ms, action: open }
      - { at: 50 ms, action: publish }
  - name: twin
    system: { kind: resistor_grid, side: 3 }
    method: direct
    verification_interval: 0
    feed: loads
    script:
      - { at: 20 ms, action: open }
replay: { from: 40 ms, actors: true }
