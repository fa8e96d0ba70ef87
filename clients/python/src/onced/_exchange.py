"""One exchange of HTTP/1.1. With http.client, parsing the headers would be the most expensive part of a call.

Bytes that remained on a connection would become the response to another customer's call. A connection is therefore
used again only if its response has exactly one valid length, and nothing follows it.
"""

from __future__ import annotations

import http.client
import re
import socket

_MAX_HEAD = 64 << 10  # bytes, also of the lines between chunks
_VALID_HEAD = re.compile(r"HTTP/1\.[01] (?!101)[1-5][0-9][0-9](?: [\t -\xff]*)?"  # the status line
                         r"(?:\r\n[-\w!#$%&'*+.^`|~]+:[\t -\xff]*)*", re.ASCII)
_VALID_LENGTH = re.compile("[0-9]{1,12}")
_CHUNK_LINE = re.compile(rb"([0-9a-fA-F]{1,8})(?:;[^\r\n]*)?")


def _request_bytes(method: str, path: str, headers: dict[str, str], body: bytes | None) -> bytes:
    """Returns a request. Its path is already escaped."""
    lines = [f"{method} {path} HTTP/1.1", "Accept-Encoding: identity"]
    for name, value in headers.items():
        if "\r" in value or "\n" in value:
            raise ValueError(f"the header {name} contains a line break")
        lines.append(f"{name}: {value}")
    if body:
        lines.append(f"Content-Length: {len(body)}")
    return "\r\n".join(lines).encode("latin-1") + b"\r\n\r\n" + (body or b"")


def _malformed(part: str) -> Exception:
    return http.client.HTTPException(f"the response has an invalid {part}")


class _Incoming:
    """Reads a response. The names of its headers are in lower case."""

    def __init__(self, sock: socket.socket) -> None:
        self.sock = sock
        self.unread = bytearray()
        self.read_head()
        while self.status < 200:  # an interim response
            self.read_head()
        self.body = bytes(self.read_body())
        if self.unread or "close" in self.headers.get("connection", "").lower():
            self.is_reusable = False

    def read_head(self) -> None:
        head = self.take_until(b"\r\n\r\n").decode("latin-1")
        if not _VALID_HEAD.fullmatch(head):
            raise _malformed("head")
        first, *lines = head.split("\r\n")
        self.status = int(first[9:12])
        self.is_reusable = first.startswith("HTTP/1.1")
        self.headers: dict[str, str] = {}
        for line in lines:
            name, _, value = line.partition(":")
            name, value = name.lower(), value.strip(" \t")
            if name in self.headers and name in ("content-length", "transfer-encoding", "connection"):
                self.headers[name] += ", " + value
            self.headers.setdefault(name, value)

    def read_body(self) -> bytearray:
        length = self.headers.get("content-length")
        coding = self.headers.get("transfer-encoding")
        if self.status in (204, 304):
            if (length, coding) != (None, None):  # A body may follow nevertheless.
                self.is_reusable = False
            return bytearray()
        if coding is not None:
            if coding.lower() != "chunked" or length is not None:
                raise _malformed("Transfer-Encoding")
            return self.read_chunks()
        if length is not None:
            if not _VALID_LENGTH.fullmatch(length):
                raise _malformed("Content-Length")
            return self.take(int(length))
        self.is_reusable = False
        while data := self.sock.recv(_MAX_HEAD):
            self.unread += data
        return self.unread

    def read_chunks(self) -> bytearray:
        body = bytearray()
        while line := _CHUNK_LINE.fullmatch(self.take_until(b"\r\n")):
            size = int(line[1], 16)
            if not size:
                if self.take(2) != b"\r\n":  # Trailers follow, which nothing needs.
                    self.is_reusable = False
                return body
            body += self.take(size)
            if self.take(2) != b"\r\n":
                break
        raise _malformed("chunk")

    def take_until(self, end: bytes) -> bytearray:
        while (size := self.unread.find(end)) < 0:
            if len(self.unread) > _MAX_HEAD:
                raise _malformed("line")
            self.receive()
        return self.take(size + len(end))[:size]

    def take(self, size: int) -> bytearray:
        while len(self.unread) < size:
            self.receive()
        data = self.unread[:size]
        del self.unread[:size]
        return data

    def receive(self) -> None:
        data = self.sock.recv(_MAX_HEAD)
        if not data:
            raise http.client.HTTPException("the connection was closed before the end of the response")
        self.unread += data
