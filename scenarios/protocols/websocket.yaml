# One socket carries a subscription and requests. Each response echoes the `request_id` of its
# request, and a failed request leaves the socket open.
name: A WebSocket conversation
time_limit: 10 s
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 3 }
    method: direct
    verification_interval: 0
    script:
      - { at: 10 ms, action: open }
      - { at: 20 ms, action: send, message: { type: subscribe, session_id: grid, request_id: 1 } }
      - { at: 30 ms, action: send, message: { type: cost_update, session_id: grid, request_id: 2, delta_costs: { indices: [0], values: [0.5] } } }
      - { at: 40 ms, action: send, message: { type: verify, session_id: grid, request_id: 3 } }
      - { at: 50 ms, action: send, message: { type: verify, session_id: other, request_id: 4 } }
      - { at: 60 ms, action: send, message: { type: ping, request_id: 5 } }
      - { at: 70 ms, action: send, message: { type: cancel, session_id: grid, request_id: 6 } }
replay: { from: 15 ms }
