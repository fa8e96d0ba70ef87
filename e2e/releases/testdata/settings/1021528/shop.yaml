token_file: $DIR/gateway.token
gateway_secret_file: $DIR/gateway.secret
gateway:
  upstream: http://$SERVICE
  tenant: header:X-Account
  blobs: {dir: $DIR/blobs}
  routes:
    - {match: /charge/*, lease: 24h, timeout: 1h, max_response: 1KiB}
    - {match: "PUT /Orders/{order}/*", scope: route}
    - {match: "DELETE /orders/{order}", scope: route}
    - {match: POST /ietf, contract: ietf}
    - {match: POST /stripe, contract: stripe}
    - {match: POST /realtime, contract: realtime, max_response: 1KiB}
    - {match: POST /raw, fingerprint: {body: raw}}
    - {match: POST /nobody, fingerprint: {body: none}}
    - {match: POST /headers, fingerprint: {headers: [x-currency, X-Region]}}
    - {match: POST /ignore, fingerprint: {ignore_fields: [/sent_at, /items/0, /a~1b/note]}}
    - {match: POST /cookie, keep_headers: [Set-Cookie], retention_by_status: {4xx: 72h}}
    - {match: POST /expire, retention: 1s, tombstone: 9600h}
    - {match: POST /hold, lease: 5s}
    - {match: POST /retry, lease: 5s, on_unknown: retry}
    - {match: "POST /probe/{shop}", lease: 5s, on_unknown: probe, probe: "GET /lookup/{shop}?key={key}"}
