token_file: $DIR/gateway.token
gateway:
  upstream: http://$SERVICE
  tenant: single
  routes:
    - match: /charge/*
      key: optional
      max_response: 1KiB
