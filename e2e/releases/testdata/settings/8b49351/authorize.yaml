token_file: $DIR/gateway.token
gateway_secret_file: $DIR/gateway.secret
gateway:
  service: logins
  upstream: http://$SERVICE
  authorize: GET /whoami
  tenant: authorize:body:/id
  routes:
    - match: POST /charge
