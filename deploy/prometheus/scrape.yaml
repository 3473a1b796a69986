# For prometheus.yml: discovers all brokers through one of them. Add a second URL, so that Prometheus can start while that
# broker is down. Replace the URL of a decommissioned host, because Prometheus keeps the last targets that it returned.
# If the brokers serve HTTPS, use an https URL and uncomment both tls_config lines. If they require authentication, uncomment
# both basic_auth lines (docs/monitoring.md#prometheus-and-grafana).
scrape_configs:
  - job_name: sprawl
    scrape_interval: 15s
    # tls_config: {ca_file: ca.crt}
    # basic_auth: {username: prometheus, password_file: prometheus.password}
    http_sd_configs:
      - url: http://127.0.0.1:9644/metrics/targets
        # tls_config: {ca_file: ca.crt}
        # basic_auth: {username: prometheus, password_file: prometheus.password}
