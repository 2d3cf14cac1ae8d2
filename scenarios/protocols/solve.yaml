# The session lends its solver to a worker, one quantum at a time, and publishes what each quantum
# reports. The last state is verified before it is sent.
name: A solve
time_limit: 10 s
sessions:
  - name: grid
    system: { kind: resistor_grid, side: 3 }
    method: direct
    script:
      - { at: 0 s, action: solve }
replay: { actors: true }
