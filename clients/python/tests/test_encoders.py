"""Compares the JSON encoders with those of release 1.3.0 on random input. SEED and ROUNDS choose other bodies."""

import hashlib
import json
import logging
import os
import random
import tracemalloc
import unittest
from datetime import date
from decimal import Decimal

import reference
from support import onced

NAMES = ["", "a", "b", "ab", "A", "0", "1", "9", "10", "-1", "__proto__", "null", "é", "\x7f", "\u2028", "\ud7ff",
         "\ue000", "\ufeff", "\uffff", "😀", "\U0010ffff", "\0", "\n", '"', "\\", "/", "x" * 127, "é" * 64]
LITERALS = ["0", "-0", "-0.0", "7", "10.0", "19.99", "1e2", "1E+2", "1e-7", "1e999999999999999999999",
            "9007199254740993", "9" * 5000, "true", "false", "null"]
INVALID = ["01", "1.", ".5", "+1", "-", "1e", "NaN", "-Infinity", "tru", "True", "٣", r'"\x"', r'"\u12"', '"\t"', ""]
FLAWS = [*(sign.encode() for sign in '{}[],:"\\0e \0\f\ufeff\xa0'),
         *map(bytes.fromhex, ["", "ff", "c3", "c080", "eda080", "f4908080"])]
SCALARS = [0, -0.0, 10.0, 19.99, 1e-5, 1e308, 2**70, True, False, None]
UNUSUAL = [float("nan"), Decimal("1.10"), date.min, b"\xff", (1, 2), {2, 1}, {1: 1, "1": 2}, {(1, 2): 3}, 1j]


class Generator:
    """Uses only the method random, whose results are the same in all versions of Python."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed).random

    def below(self, n: int) -> int:
        return int(self.random() * n)

    def pick(self, choices):
        return choices[self.below(len(choices))]

    def mostly(self, usual, rare):
        """Most input must be valid, because one flaw hides all other differences."""
        return self.pick(usual if self.below(40) else rare)

    def string(self) -> str:
        return self.pick(NAMES) + ("" if self.below(4) else self.mostly(NAMES, ["\ud83d", "\ude00", "y" * 2**14]))

    def spaced(self, text: str) -> str:
        spaces = ["", "", "", " ", "\r\n\t"]
        return self.pick(spaces) + text + self.pick(spaces)

    def quoted(self) -> str:
        return json.dumps(self.string(), ensure_ascii=self.below(2) == 0)

    def text(self, depth: int) -> str:
        match self.below(4 if depth else 2):
            case 0:
                return self.spaced(self.quoted())
            case 1:
                return self.spaced(self.mostly(LITERALS, INVALID))
            case 2:
                return "[" + ",".join(self.text(depth - 1) for _ in range(self.below(5))) + "]"
        members = (f"{self.spaced(self.quoted())}:{self.text(depth - 1)}" for _ in range(self.below(6)))
        return "{" + ",".join(members) + "}"

    def body(self) -> bytes:
        text = self.text(3)
        if self.below(20) == 0:
            text = "[" + "0," * (126 + self.below(3)) + text + "]"
        if self.below(100) == 0:  # more names than the encoder remembers
            text = "{" + "".join(f'"{i}":{i},' for i in range(3000)) + f'"":{text}}}'
        start, end = self.pick([("[", "]"), ('{"a":', "}")])
        depth = 0 if self.below(10) else 126 + self.below(5)
        body = (self.mostly([""], ["\ufeff"]) + start * depth + text + end * depth).encode(errors="surrogatepass")
        at = self.below(len(body) + 1)
        return body if self.below(3) else body[:at] + self.pick(FLAWS) + body[at + self.below(2):]

    def value(self, depth: int):
        match self.below(4 if depth else 2):
            case 0:
                return self.string()
            case 1:
                return self.pick(SCALARS if self.below(5) else UNUSUAL)
            case 2:
                return [self.value(depth - 1) for _ in range(self.below(5))]
        return {self.string(): self.value(depth - 1) for _ in range(self.below(6))}


def outcome(function, *arguments) -> str:
    try:
        return ascii(function(*arguments))
    except (TypeError, onced.OncedError) as error:
        return ascii(f"{type(error).__name__}: {error}")


def peak_memory(function, body: bytes) -> int:
    tracemalloc.start()
    try:
        function(body)
        return tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


def fingerprint(body: bytes) -> str:
    return onced.fingerprint("", "", "", [("content-type", "application/json")], body)


class Encoders(unittest.TestCase):
    def test_bodies(self):
        generator, rounds = Generator(int(os.environ.get("SEED", 1))), int(os.environ.get("ROUNDS", 3000))
        valid = 0
        for _ in range(rounds):
            body = generator.body()
            want = reference.canonical_json(body)
            self.assertEqual(onced._canonical_json(body), want, body)
            valid += want is not None
        self.assertTrue(rounds / 3 < valid < rounds * 0.9, f"{valid} bodies were valid")

    def test_values(self):
        """The digest is that of release 1.3.0."""
        generator, digest, log = Generator(1), hashlib.sha256(), logging.getLogger("onced")
        for _ in range(2000):
            value = generator.value(3)
            digest.update(outcome(lambda value: fingerprint(onced._request_json(value, log).encode()), value).encode())
            digest.update(outcome(onced._result_json, value, log).encode())
            digest.update(outcome(onced._input_text, value).encode())
        self.assertEqual(digest.hexdigest(), "8e8a12e07fb2df502872ae17f0f451e10e0ec4c6e84e8d53f240315754235afa")

    def test_memory_is_near_that_of_json_loads(self):
        for unit in "1", "10", "19.99", "{}", '{"a":1}', '"a\\n"', "[" * 100 + "]" * 100:
            with self.subTest(unit[:10]):
                body = f"[{','.join([unit] * (50_000 // len(unit)))}]".encode()
                self.assertLess(peak_memory(fingerprint, body), 3 * peak_memory(json.loads, body))
