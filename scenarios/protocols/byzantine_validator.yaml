# One of four validators refutes a true solution. The other three still form a quorum, and the owner
# records the false vote as evidence.
name: A certificate despite a Byzantine validator
time_limit: 10 s
nodes: 4
validators: true
node: { store: { latency: 500us, lease: 300 ms } }
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 3 }
    method: direct
    verification_interval: 0
    script:
      - { at: 10 ms, action: open }
      - { at: 2 s, action: update }
      - { at: 2050 ms, action: certify }
faults:
  - { node: 1, at: 1 s, kind: false_verdict, duration: 5 s }
replay: { from: 1900 ms }
