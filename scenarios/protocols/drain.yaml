# The owner shuts down gracefully. It writes its last state and releases its lease, so another node
# takes over at once. A subscriber on that node keeps its stream.
name: A drain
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
      - { at: 450 ms, action: update, node: 1 }
      - { at: 600 ms, action: update, node: 1 }
faults:
  - { node: 0, at: 530 ms, kind: restart, duration: 5 s }
replay: { from: 500 ms }
