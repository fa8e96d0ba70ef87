"""Stands in for a webhook of Slack, and appends each message to a file."""

from http.server import BaseHTTPRequestHandler, HTTPServer


class Webhook(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        with open("/var/tmp/slack", "ab") as messages:
            messages.write(self.rfile.read(int(self.headers["Content-Length"])) + b"\n")
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"ok")


HTTPServer(("127.0.0.1", 3001), Webhook).serve_forever()
