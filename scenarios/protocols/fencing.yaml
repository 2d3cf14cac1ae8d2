# The owner is frozen for longer than its lease, and another node takes over. When the former owner
# resumes, the store rejects it, so it gives up the session and relays further updates.
name: A fenced former owner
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
      - { at: 950 ms, action: update, node: 1, client: new }
      - { at: 1050 ms, action: update, client: old }
      - { at: 1700 ms, action: update, client: old }
faults:
  - { node: 0, at: 450 ms, kind: freeze, duration: 680 ms }
replay: { from: 400 ms }
