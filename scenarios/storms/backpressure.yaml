# One sender offers more than a slow store can take. Its stream stops reading when the window of
# 65,536 edits is full, so the backlog waits on the client's side, and drains after the storm.
name: a storm meets backpressure
time_limit: 60 s
node: { store: { latency: 100 ms } }
sessions:
  - name: grid
    system: { kind: poisson_2d, side: 16 }
faults:
  - { at: 200 ms, kind: cost_storm, rate: 5000, costs: 250, duration: 120 ms }
