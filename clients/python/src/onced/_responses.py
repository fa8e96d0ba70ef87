"""Headers, and responses as the cluster stores them."""

from __future__ import annotations

import base64
import contextlib
import functools
import re
import zlib

from ._limits import MAX_DECOMPRESSED


def _values(headers, name) -> list:
    """Returns the values of all lines of a header, whose name is given in lower case."""
    return [value for header, value in headers if header.lower() == name]


def _end_to_end(headers) -> list:
    """Leaves out headers that are only for one connection, and those that the middleware sets itself."""
    left_out = {"connection", "proxy-connection", "keep-alive", "te", "trailer", "transfer-encoding", "upgrade",
                "proxy-authenticate", "proxy-authorization", "content-length", "onced-outcome"}
    left_out.update(name.strip().lower() for line in _values(headers, "connection") for name in line.split(","))
    return [header for header in headers if header[0].lower() not in left_out]


def _readable(headers: list, body: bytes, accepted: str | None) -> tuple[list, bytes]:
    """Returns a stored response in a coding that the given Accept-Encoding allows, or raises ValueError."""
    codings = re.findall(r"[^\s,]+", ",".join(_values(headers, "content-encoding")).lower())
    weights = {name: weight or "1" for name, weight in
               re.findall(r"([^\s,;]+)(?:\s*;\s*q=([0-9.]+))?", (accepted or "").lower())}
    codings = [coding for coding in codings if coding != "identity"]
    if not body or all(weights.get(coding, weights.get("*", "0")).strip("0.") for coding in codings):
        return headers, body
    if set(codings) <= {"gzip", "x-gzip", "deflate"}:
        with contextlib.suppress(ValueError):
            plain = functools.reduce(lambda data, _: _decompress(data), codings, body)
            return [header for header in headers if header[0].lower() != "content-encoding"], plain
    if accepted is None:  # Such a client accepts any coding (RFC 9110), although many cannot read them.
        return headers, body
    raise ValueError(f"its response can only be replayed with Accept-Encoding: {', '.join(codings)}")


def _decompress(data: bytes) -> bytes:
    """Decompresses gzip, zlib, or raw deflate data. Raises ValueError if it is invalid or exceeds MAX_DECOMPRESSED."""
    for bits in zlib.MAX_WBITS + 32, -zlib.MAX_WBITS:  # with and without a header
        rest, plain = data, bytearray()
        with contextlib.suppress(zlib.error):
            while len(plain) < MAX_DECOMPRESSED:  # gzip can have several members.
                stream = zlib.decompressobj(bits)
                plain += stream.decompress(rest, MAX_DECOMPRESSED - len(plain))
                rest = stream.unused_data
                if not stream.eof:
                    break
                if not rest:
                    return bytes(plain)
    raise ValueError("the compressed data is invalid or too large")


def _markers(replayed, expires=None) -> list:
    markers = [("idempotency-replayed", "true" if replayed else "false")]
    return markers + [("idempotency-expires", expires)] if expires else markers


def _encode_response(status, headers, body) -> dict:
    """Returns a response as JSON for the API. If the body is None, it is not kept."""

    def encode(data):
        try:
            return data.decode(), []
        except UnicodeDecodeError:
            return base64.b64encode(data).decode(), ["base64"]

    lines = []
    for name, value in headers:
        text, encoding = encode(value.encode("latin-1"))
        lines.append([name, text, *encoding])
    if body is None:
        return {"status": status, "headers": lines, "body_omitted": True}
    text, encoding = encode(body)
    return {"status": status, "headers": lines, "body_base64" if encoding else "body": text}


def _decode_response(response) -> tuple:
    """Returns the status, the headers, and the body, which is None if it was not kept."""
    headers = [(name, (base64.b64decode(value) if encoding else value.encode()).decode("latin-1"))
               for name, value, *encoding in response["headers"]]
    body = base64.b64decode(response["body_base64"]) if "body_base64" in response else response.get("body", "").encode()
    return response["status"], headers, None if response.get("body_omitted") else body
