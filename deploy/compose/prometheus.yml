rule_files: [alerts.yml]
scrape_configs:
  - job_name: weir
    scrape_interval: 5s
    authorization: {credentials_file: /run/secrets/weir-key}
    static_configs:
      - targets: ["weir-1:3000", "weir-2:3000", "weir-3:3000"]
