"""Tests the warning about parts of a request that once cannot compare."""

import dataclasses
import unittest
from datetime import date
from decimal import Decimal
from typing import Any

from support import onced, skip

try:
    import pydantic
    from werkzeug.datastructures import MultiDict
except ImportError as error:
    skip(str(error))


class Payout(pydantic.BaseModel):
    amount: int = 1
    _iban: str


class Envelope(pydantic.BaseModel):
    content: Any
    trace: Any = pydantic.Field(default=None, exclude=True)


@dataclasses.dataclass
class Batch:
    items: list


def batch_for(iban):
    payout = Payout()
    payout._iban = iban
    return {"batch": Batch([Envelope(content=payout)])}


class Uncompared(unittest.TestCase):
    def setUp(self):
        self.client = onced.MemoryClient()

    def check_warning(self, create, text):
        with self.assertLogs(self.client.log, "WARNING") as logs:
            self.client.once("key", lambda: "first", create("DE01"))
            self.assertEqual(self.client.once("key", lambda: "second", create("DE02")), "first")
        [line] = logs.output
        self.assertIn(text, line)
        self.assertNotIn("DE01", line)

    def test_private_attribute(self):
        self.check_warning(batch_for, "['_iban'] of the Payout")

    def test_repeated_field(self):
        self.check_warning(lambda iban: MultiDict({"to": ["DE00", iban]}), "['to'] of the MultiDict")

    def test_secret_is_refused(self):
        with self.assertRaisesRegex(TypeError, "SecretStr"):
            self.client.once("key", self.fail, Envelope(content=pydantic.SecretStr("DE01")))

    def test_compared_and_excluded_values(self):
        request = [date.min, Decimal(1), Payout(), MultiDict({"a": "b"}), Envelope(content=1, trace=batch_for("DE01"))]
        with self.assertNoLogs(self.client.log):
            self.client.once("key", lambda: None, request)
