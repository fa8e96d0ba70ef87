    - {match: "POST /buy/{order}", lease: 24h, timeout: 1h, pays: {order: "path:order", lookup: "GET /status/{order}"}}
    - match: POST /invoice/{shop}/{number}
      lookup_after: 1h
      pays: {order: ["path:shop", "path:number"], name: invoice, lookup: "GET /status/{shop}/{number}", proof: true}
