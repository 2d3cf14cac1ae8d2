# The owner crashes. Another node finds its port closed, revokes its lease, and restores the session
# in a new epoch, with the update that was acknowledged as durable.
name: A crash with takeover
time_limit: 10 s
nodes: 2
node: { store: { latency: 500us, lease: 300 ms } }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 3 }
    method: direct
    verification_interval: 0
    script:
      - { at: 10 ms, action: open }
      - { at: 420 ms, action: subscribe, node: 1 }
      - { at: 510 ms, action: update, node: 1 }
      - { at: 700 ms, action: update, node: 1 }
faults:
  - { node: 0, at: 530 ms, kind: crash, duration: 5 s }
replay: { from: 500 ms }
