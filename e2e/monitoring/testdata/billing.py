"""A service with the middleware. It listens on the address in its first argument."""
import sys
from wsgiref.simple_server import make_server

import onced


def charge(environ, start_response):
    start_response("201 Created", [])
    return [b"charged"]


host, port = sys.argv[1].split(":")
app = onced.WSGIMiddleware(charge, ["POST /{invoice}"], account="shared", scope="billing")
make_server(host, int(port), app).serve_forever()
