# For prometheus.yml: one node names all others. Add a second URL, so that Prometheus can start while that node is down.
# Replace the URL of a machine that is gone for good, because Prometheus keeps its last list of nodes.
# For nodes that serve HTTPS, begin the URL with https, and enable both lines with tls_config.
scrape_configs:
  - job_name: sprawl
    scrape_interval: 15s
    # tls_config: {ca_file: ca.crt}
    http_sd_configs:
      - url: http://127.0.0.1:9644/metrics/targets
        # tls_config: {ca_file: ca.crt}
