# The coordinator forwards each update to the four validators, and proposes the solution that
# follows. Each validator checks it against its own replica and signs a vote. Three votes make a
# certificate.
name: A certificate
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
replay: { from: 1900 ms, actors: true }
