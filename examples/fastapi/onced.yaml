gateway:
  service: payments                   # the same on all gateways of this service
  addr: 127.0.0.1:8080
  upstream: http://127.0.0.1:8000
  account: header:X-Account           # set by your authentication layer, never by the client
  routes:
    - match: POST /orders/{order}/pay
      wait: 30s                       # a retry waits this long for a request that is still running
      pays:
        order: path:order
        lookup: GET /orders/{order}/payment
        proof: true                   # the lookup asks the provider
