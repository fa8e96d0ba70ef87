"""The JSON encoder of release 1.3.0. Do not change it: records with its output exist."""

import json


class Number(str):
    """A number in JSON, as written."""


def varint(n: int) -> bytes:
    return bytes([n]) if n < 128 else bytes([n & 127 | 128]) + varint(n >> 7)


def part(data: bytes) -> bytes:
    return varint(len(data)) + data


def canonical_json(body: bytes) -> bytes | None:
    def encode(value, depth):
        if depth > 128:
            raise ValueError("nested too deeply")
        if isinstance(value, Number):
            return b"n" + part(value.encode("latin-1"))
        if isinstance(value, str):
            return b"s" + part(value.encode())
        if isinstance(value, list):
            return b"[" + varint(len(value)) + b"".join(encode(element, depth + 1) for element in value)
        if isinstance(value, tuple):
            members = sorted((name.encode(), member) for name, member in value)
            encoded = (part(name) + encode(member, depth + 1) for name, member in members)
            return b"{" + varint(len(members)) + b"".join(encoded)
        return {True: b"t", False: b"f", None: b"z"}[value]

    def members(pairs):
        if len({name for name, _ in pairs}) < len(pairs):
            raise ValueError("repeated member")
        return tuple(pairs)

    def reject(constant):
        raise ValueError(constant)

    try:
        return encode(json.loads(body.decode(), parse_int=Number, parse_float=Number, parse_constant=reject,
                                 object_pairs_hook=members), 0)
    except (ValueError, RecursionError):
        return None
