# The gateway in front of pretix. The test replaces the two addresses.
service: pretix
upstream: http://PRETIX
account: cookie:pretix_session # With HTTPS, its name is __Host-pretix_session.
lookup_headers: {Authorization: Bearer lookup-token}
routes:
  # The checkout ends with a redirect to this page, which charges.
  - match: GET /{org}/{event}/order/{code}/{secret}/pay/{id}/complete
    key: optional
    keep_headers: [Set-Cookie]
    lookup_after: 2s # This keeps the test short. A real limit must exceed the plugin's timeout.
    pays: &pays
      order: [path:org, path:event, path:code]
      lookup: GET http://LOOKUP/status/{org}/{event}/{code}
      proof: true
  # The button "Pay now" of every later payment sends this request.
  - match: POST /{org}/{event}/order/{code}/{secret}/pay/{id}/confirm
    key: optional
    keep_headers: [Set-Cookie]
    lookup_after: 2s
    pays: *pays
