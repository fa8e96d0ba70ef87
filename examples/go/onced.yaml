gateway:
  service: payments                   # the same on all gateways of this service
  addr: 127.0.0.1:8080
  upstream: http://127.0.0.1:3000
  account: header:X-Account           # set by your authentication layer, never by the client
  routes:
    - match: POST /orders/{order}/pay
      wait: 35s                       # a retry waits this long for a request that is still running
      pays:
        order: path:order
        lookup: GET /orders/{order}/payment
        proof: true                   # the lookup asks the provider
    - match: POST /charge             # for the nginx example, which shares this file
      wait: 35s
      lookup: "GET /charges/{key}"    # 200: the charge exists
      lookup_by_account: true         # it finds only the charges of the request's account
