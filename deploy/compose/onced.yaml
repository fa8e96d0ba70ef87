# Settings of the three containers in docker-compose.yml. After changing a route, run:
#   docker compose kill -s HUP n1 n2 n3
data_dir: /var/lib/onced
http_addr: 0.0.0.0:8480
cluster_addr: 0.0.0.0:8481
peers: n1=n1:8481,n2=n2:8481,n3=n3:8481
cluster_secret_file: /etc/onced-secret/secret

# Every caller has all roles. To require tokens, create them with `onced token new`, put their lines into
# deploy/compose/tokens, and replace this setting with `tokens_file: /etc/onced/tokens`.
no_auth: true

gateway:
  service: payments
  addr: 0.0.0.0:8080
  upstream: http://provider:3000
  account: header:X-Account
  lookup_headers: {}   # If a gateway fails, the others settle its charges. All of them protect the same service.
  routes:
    - match: POST /messages   # a plain route
      wait: 30s               # a retry waits this long for a request that is still running
    - match: POST /charge
      key: required
      lease: 5s      # If a node dies during a charge, the key becomes `unknown` after this time.
      timeout: 30s   # If you raise it, also raise stop_grace_period in docker-compose.yml.
      wait: 1s
      lookup: GET /charges/{key}   # asks the service whether a charge happened
      lookup_by_account: true      # it finds only the charges of the request's account
      lookup_after: 10s            # how long the service can continue after the timeout
