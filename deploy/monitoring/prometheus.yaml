# An example configuration of Prometheus: docs/operations/monitoring.md.
global:
  scrape_interval: 15s
  evaluation_interval: 15s
rule_files: [alerts.yaml]
scrape_configs:
  - job_name: hanse-hub
    scheme: https
    tls_config: {ca_file: hanse-ca.crt}
    authorization: {credentials_file: hanse-token}
    static_configs:
      # Every replica by its own address, not a load balancer.
      - targets: ["hub.example.com:6460"]
  - job_name: hanse-agent
    static_configs:
      # Every replica of the agent. Inside a member cluster, discover the pods instead.
      - targets: ["agent.example.com:9460"]
        labels: {member: eu}
