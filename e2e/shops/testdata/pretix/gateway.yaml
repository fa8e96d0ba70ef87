# The gateway in front of pretix. The test replaces the two addresses and the time limit.
# It is safe only with a payment plugin that lets a provider's timeout become a 5xx (docs/choose.md).
service: pretix
upstream: http://PRETIX
account: cookie:pretix_session # With HTTPS, its name is __Host-pretix_session.
lookup_headers: {Authorization: Bearer lookup-token}
routes:
  # The checkout ends with a redirect to this page, which charges.
  - match: GET /{org}/{event}/order/{code}/{secret}/pay/{id}/complete
    key: optional
    keep_headers: [Set-Cookie]
    lookup_after: LIMIT # A real limit must exceed the plugin's timeout.
    pays: &pays
      order: [path:org, path:event, path:code]
      lookup: GET http://LOOKUP/status/{org}/{event}/{code}
      proof: true
  # The button "Pay now" of every later payment sends this request.
  - match: POST /{org}/{event}/order/{code}/{secret}/pay/{id}/confirm
    key: optional
    keep_headers: [Set-Cookie]
    lookup_after: LIMIT
    pays: *pays
