token_file: $DIR/gateway.token
gateway_secret_file: $DIR/gateway.secret
gateway:
  service: orders
  upstream: http://$SERVICE
  tenant: header:X-Account
  blobs: {dir: $DIR/blobs}
  routes:
    - match: POST /pay/{order}
      labels: {order: "path:order", customer: "header:X-Customer"}
      once_per: order
      tombstone: 90d
      max_response: 1KiB
    - {match: "POST /wallet/{id:int}", labels: {order: "path:id"}, once_per: {label: order, name: wallet, across_accounts: true}}
    - {match: "POST /expire/{order}", labels: {order: "path:order"}, once_per: order, retention: 1s, tombstone: 9600h}
    - {match: "POST /refund/{order}", labels: {order: "path:order"}, one_at_a_time: order, lease: 24h, timeout: 1h}
    - {match: POST /retry, labels: {customer: "header:X-Customer"}, on_unknown: retry}
    - {match: POST /omit, omit_response: true}
    - {match: "POST /key/path/{id}", scope: route, key_from: ["path:id"]}
    - {match: POST /key/query, key_from: ["query:id"], fingerprint: {ignore_fields: ["query:sent_at"]}}
    - {match: POST /key/webhook, contract: webhook, on_unknown: hold, scope: route, key_from: ["body:/id"]}
    - {match: POST /moved, scope: account, on_unknown: probe, probe: "GET /lookup?key={key}", probe_by_account: true}
