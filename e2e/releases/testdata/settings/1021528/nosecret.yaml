token_file: $DIR/gateway.token
gateway:
  upstream: http://$SERVICE
  tenant: authorization
  routes:
    - match: /charge/*
