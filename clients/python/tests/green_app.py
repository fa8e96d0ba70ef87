"""A service for gunicorn. PATCH names a library that patches the process after the middleware is created."""

import os
import sys
import uuid

import onced


def charge(_environ, start_response):
    start_response("201 Created", [])
    return [uuid.uuid4().hex.encode()]


app = onced.WSGIMiddleware(charge, ["POST /charge"], account="shared", wait=30)

if os.environ.get("PATCH") == "grequests":
    import gevent.monkey

    gevent.monkey.patch_all(thread=False, select=False)

if __name__ == "__main__":  # gunicorn no longer has a worker for eventlet.
    import eventlet
    import eventlet.wsgi

    eventlet.monkey_patch()
    eventlet.wsgi.server(eventlet.listen(("127.0.0.1", 0)), app, log=sys.stderr)
