# For prometheus.yml: one node names all others. Add a second URL, so that Prometheus can start while that node is down.
scrape_configs:
  - job_name: sprawl
    scrape_interval: 15s
    http_sd_configs:
      - url: http://127.0.0.1:9644/metrics/targets
