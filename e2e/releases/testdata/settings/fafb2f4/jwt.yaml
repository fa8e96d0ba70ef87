token_file: $DIR/gateway.token
gateway_secret_file: $DIR/gateway.secret
gateway:
  upstream: http://$SERVICE
  tenant: jwt:sub
  jwt_secret_file: $DIR/jwt.secret
  routes:
    - {match: /charge/*}
    - {match: POST /acp, contract: acp}
    - {match: POST /only, fingerprint: {only_fields: [/currency, /amount]}}
    - {match: POST /key/header, key_from: ["header:X-Delivery"]}
    - {match: POST /key/body, key_from: ["header:Idempotency-Key", "body:/event/id"]}
    - {match: POST /key/parts, scope: route, key_from: [["header:X-Delivery", "body:/amount", "body:/a b"]]}
