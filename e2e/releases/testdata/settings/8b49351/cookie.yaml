token_file: $DIR/gateway.token
gateway_secret_file: $DIR/gateway.secret
gateway:
  service: forms
  upstream: http://$SERVICE
  tenant: cookie:session
  routes:
    - {match: POST /key/form, key_from: ["form:order_key"], fingerprint: {ignore_fields: ["form:csrf"]}}
