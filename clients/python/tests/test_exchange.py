"""A misframed response could reach another customer. The parser h11 is the reference for the random ones.

For a longer search, set ONCED_FUZZ_ROUNDS.
"""

import http.client
import os
import random
import unittest
from unittest import mock

from support import onced, require

NODE = type(onced.Client("http://onced.invalid").nodes[0])
OK = b"HTTP/1.1 200 OK\r\n"
PLAIN = OK + b"Content-Length: 2\r\n\r\n{}"
CHUNKED = OK + b"Transfer-Encoding: chunked\r\n\r\n"
RESPONSES = {  # the body, or None for an error, and whether the connection is used again
    PLAIN: (b"{}", True),
    OK + b"content-length:2 \r\n\r\n{}": (b"{}", True),
    b"HTTP/1.1 100 Continue\r\n\r\n" + PLAIN: (b"{}", True),
    b"HTTP/1.1 204 No Content\r\n\r\n": (b"", True),
    CHUNKED + b"1;a=b\r\n{\r\nA\r\n\r\n0\r\n\r\n  }\r\n0\r\n\r\n": (b"{\r\n0\r\n\r\n  }", True),
    CHUNKED + b"2\r\n{}\r\n0\r\nA: b\r\n\r\n": (b"{}", False),
    PLAIN + PLAIN: (b"{}", False),
    PLAIN.replace(b"1.1", b"1.0"): (b"{}", False),
    OK + b"Connection: TE, Close\r\nContent-Length: 2\r\n\r\n{}": (b"{}", False),
    OK + b"\r\n{}": (b"{}", False),
    b"HTTP/1.1 204 No Content\r\nContent-Length: 2\r\n\r\n": (b"", False),
    **dict.fromkeys([
        b"", PLAIN[:-1], b"-ERR unknown command\r\n\r\n", PLAIN.replace(b" 2\r", b" +2\r"), PLAIN.replace(b"h:", b"h :"),
        OK + b"Content-Length: 2\r\nContent-Length: 0\r\n\r\n{}",
        OK + b"A: b\nContent-Length: 0\r\nContent-Length: 2\r\n\r\n{}",
        OK + b"Content-Length: 5\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
        OK + b"Transfer-Encoding: gzip\r\n\r\n0\r\n\r\n",
        CHUNKED + b"0x2\r\n{}\r\n0\r\n\r\n", CHUNKED + b"2\r\n{}xx0\r\n\r\n", CHUNKED + b"2\r\n{}\r\n0\r\n",
    ], (None, False)),
}


class Connection:
    """Delivers bytes in parts, and then the end of the connection."""

    def __init__(self, data, size=None):
        self.sock, self.left, self.size, self.closed, self.sent = self, data, size, False, b""

    def recv(self, limit):
        size = self.size() if self.size else limit
        part, self.left = self.left[:size], self.left[size:]
        return part

    def sendall(self, data):
        self.sent += data

    def settimeout(self, _):
        pass

    def close(self):
        self.closed = True

    def exchange(self, url="http://onced.invalid", **headers):
        node = NODE(url)
        try:
            body = node.send(self, "POST", "/v1/batch", headers, b"[]", 1)[2]
        except (http.client.HTTPException, OSError):
            body = None
        assert self.closed != bool(node.idle)
        return body, not self.closed


def reference(data):
    """Returns the body of a response, and the bytes that follow it."""
    import h11
    parser, body = h11.Connection(h11.CLIENT), b""
    parser.send(h11.Request(method="GET", target="/", headers=[("Host", "a")]))
    parser.receive_data(data)
    while not isinstance(event := parser.next_event(), h11.EndOfMessage):
        assert event is not h11.NEED_DATA, data
        body += getattr(event, "data", b"")
    return body, parser.trailing_data[0]


class Exchange(unittest.TestCase):
    def test_responses(self):
        for data, expected in RESPONSES.items():
            with self.subTest(data):
                self.assertEqual(Connection(data).exchange(), expected)
                self.assertEqual(Connection(data, lambda: 1).exchange()[0], expected[0])

    def test_random_responses(self):
        require("h11")
        chance, reused, rounds = random.Random(1), 0, int(os.environ.get("ONCED_FUZZ_ROUNDS", 10_000))
        pieces = [b"", b"\r\n", b"Content-Length: 1\r\n", b"Transfer-Encoding: chunked\r\n", b"0\r\n\r\n",
                  *(bytes([byte]) for byte in b"\r\n\t\0\v\x85\xb2 :;,-+_(0124ax")]
        for _ in range(rounds):
            data = chance.choice(list(RESPONSES))
            for _ in range(chance.randint(1, 3)):
                at = chance.randint(0, len(data))
                data = data[:at] + chance.choice(pieces) + data[at + chance.randrange(3):]
            connection = Connection(data, lambda: chance.randint(1, 60))
            body, is_reused = connection.exchange()
            if is_reused:
                reused += 1
                with self.subTest(data):
                    self.assertEqual((body, connection.left), reference(data))
        self.assertGreater(reused, rounds / 100)

    def test_endless_head(self):
        connection = Connection(OK + b"a" * (1 << 20))
        self.assertEqual(connection.exchange(), (None, False))
        self.assertTrue(connection.left)

    def test_errors_close_the_connection(self):
        for method, error, body in ("recv", TimeoutError, None), ("sendall", BrokenPipeError, b"{}"):
            with mock.patch.object(Connection, method, side_effect=error):
                self.assertEqual(Connection(PLAIN).exchange(), (body, False))

    def test_host(self):
        for url, host in ("http://[::1]:8480", b"[::1]:8480"), ("http://A:80", b"a"), ("http://bü:81", b"xn--b-eha:81"):
            connection = Connection(PLAIN)
            connection.exchange(url)
            self.assertIn(b"\r\nHost: %b\r\n" % host, connection.sent)

    def test_line_break(self):
        for value in "a\nOnced-Tenant: b", "a\rb":
            connection = Connection(PLAIN)
            self.assertRaisesRegex(ValueError, "Authorization contains a line break", connection.exchange, Authorization=value)
            self.assertEqual(connection.sent, b"")
