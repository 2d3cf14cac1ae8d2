# Three live sessions run on a node with enough memory for one and a half. Each fits when it is
# opened. When they grow past the limit, the later ones end with `memory_budget` and the first is
# unaffected.
name: sessions exceed the memory limit
time_limit: 60 s
node: { workers: 1, memory_limit: 950000 }
sessions:
  - name: first
    system: { kind: poisson_2d, side: 40 }
    costs: { starts_at: 1 s, every: 1 s, updates: 3, costs: 2 }
  - name: second
    system: { kind: poisson_2d, side: 40 }
    costs: { starts_at: 1.3 s, every: 1 s, updates: 3, costs: 2 }
    client: { opens_at: 300 ms }
  - name: third
    system: { kind: poisson_2d, side: 40 }
    costs: { starts_at: 1.6 s, every: 1 s, updates: 3, costs: 2 }
    client: { opens_at: 600 ms }
expect:
  - { source: node-0, event: "session_ended second memory_budget", by: 1 s }
  - { source: node-0, event: "session_ended third memory_budget", by: 1 s }
  - { source: client/first/costs, event: "update 3 applied", by: 4 s }
