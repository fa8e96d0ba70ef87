# If your Prometheus already has settings, add the rule file and the two jobs to them. A further cluster needs only its jobs.
global:
  scrape_interval: 15s
  evaluation_interval: 15s
alerting:
  alertmanagers:
    - static_configs:
        - targets: [localhost:9093]
rule_files: [{{.Name}}-alerts.yaml]
scrape_configs:
  - job_name: {{.Name}}
    scrape_interval: 15s
    scheme: https
    tls_config: {ca_file: {{.Name}}-ca.crt}
    authorization: {credentials_file: {{.Name}}-token}
    file_sd_configs:
      - files: [{{.Name}}-nodes.json]
  - job_name: {{.Name}}-gateway
    scrape_interval: 15s
    file_sd_configs:
      - files: [{{.Name}}-gateways-*.json]
