# Settings of the gateway. See docs/routes.md.
nodes: http://onced-0.onced.onced.svc:8480,http://onced-1.onced.onced.svc:8480,http://onced-2.onced.onced.svc:8480
token_file: /etc/onced-secrets/gateway-token
gateway_secret_file: /etc/onced-secrets/gateway-secret
http_addr: :8482
log_format: json
shutdown_delay: 5s   # Requests arrive until the Service has removed the pod.

gateway:
  service: payments           # the same on all gateways of this service
  addr: :8080
  upstream: http://127.0.0.1:3000
  account: header:X-Account   # set by your ingress or authentication proxy, never by clients
  lookup_headers: {}          # lets the other pods settle the operations of a pod that has failed
  routes:
    - match: POST /charge
      key: required
      timeout: 30s   # If you raise it, also raise terminationGracePeriodSeconds in deployment.yaml.
      wait: 35s      # A retry waits this long for a running request, or for its lookup.
      lookup: GET /charges/{key}
