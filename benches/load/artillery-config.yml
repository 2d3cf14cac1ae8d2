# A load test for Artillery 2. See ../README.md.
config:
  target: "http://localhost:3000"
  phases:
    - duration: 60
      arrivalRate: 10
      name: "Warm up"
    - duration: 300
      arrivalRate: 50
      name: "Load test"
  processor: "./custom-functions.js"

before:
  flow:
    - function: "setVariables"
    - post:
        url: "/api/v1/sessions?live=true&wait_ms=10000"
        headers:
          Authorization: "Bearer {{ auth_token }}"
        json:
          matrix: "{{ matrix_1000x1000 }}"
          vector: "{{ vector_1000 }}"
        capture:
          json: "$.session_id"
          as: "session_id"

scenarios:
  - name: "Streaming solver test"
    weight: 80
    beforeScenario: "setVariables"
    flow:
      - post:
          url: "/api/v1/solve-stream"
          headers:
            Authorization: "Bearer {{ auth_token }}"
          json:
            matrix: "{{ matrix_1000x1000 }}"
            vector: "{{ vector_1000 }}"
            method: "hybrid"
          afterResponse: "checkSolution"
  - name: "Cost updates"
    weight: 20
    flow:
      - post:
          url: "/api/v1/swarm/costs"
          headers:
            Authorization: "Bearer {{ auth_token }}"
          json:
            session_id: "{{ session_id }}"
            delta_costs:
              indices: [1, 2, 3]
              values: [0.001, 0.002, 0.003]

after:
  flow:
    - delete:
        url: "/api/v1/sessions/{{ session_id }}"
        headers:
          Authorization: "Bearer {{ auth_token }}"
