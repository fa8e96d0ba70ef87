gateway:
  service: payments                   # the same on all gateways of this service
  addr: 127.0.0.1:8080
  upstream: http://127.0.0.1:3000
  account: header:X-Account           # set by your authentication layer, never by the client
  routes:
    - match: POST /charge
      on_unknown: lookup
      lookup: "GET /charges/{key}"    # 200: the charge exists
      lookup_by_account: true         # it finds only the charges of the request's account
