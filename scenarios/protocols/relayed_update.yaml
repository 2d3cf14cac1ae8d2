# A client is connected to a node that does not own the session. That node finds the owner in the
# store once, and then relays the subscription and the update. It asks for each batch of frames with
# a credit.
name: A relayed update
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
      - { at: 520 ms, action: subscribe, node: 1 }
      - { at: 540 ms, action: update, node: 1 }
replay: { from: 510 ms }
