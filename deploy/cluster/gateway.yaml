# Settings of `onced gateway` on each machine that runs your application.
nodes: http://10.0.0.1:8480,http://10.0.0.2:8480,http://10.0.0.3:8480   # the nearest one first
token_file: /etc/onced/gateway-token             # the first line of `onced token new --tenant edge --role gateway`
gateway_secret_file: /etc/onced/gateway-secret   # the same for all gateways of this service
http_addr: 0.0.0.0:8482                          # for health checks and metrics

gateway:
  service: payments                 # the same on all gateways of this service
  addr: 0.0.0.0:8080
  upstream: http://127.0.0.1:3000   # the service to protect
  account: header:X-Account         # set by the proxy or service that authenticates the client
  routes:
    - match: POST /messages         # a plain route
      wait: 30s                     # a retry waits this long for a request that is still running
    - match: POST /charge
      timeout: 30s                  # for the whole operation
      wait: 35s                     # longer, so that it also covers the lookup
      lookup: "GET /charges/{key}"  # asks the service whether a charge happened
