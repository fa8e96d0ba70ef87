    - match: POST /key/none/{order}/
      key: optional
      lookup_after: 1h
      pays: {order: "path:order", name: ticket, lookup: "GET http://$SERVICE/status/{order}", proof: true}
