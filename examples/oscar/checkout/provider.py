"""The calls to the payment provider. Replace them with your own, which must raise an exception if they get no clear result."""

import json
import os
from decimal import Decimal
from typing import TypedDict, cast
from urllib.error import HTTPError
from urllib.parse import urlencode
from urllib.request import Request, urlopen

from babel.numbers import get_currency_precision

URL = os.environ["PROVIDER_URL"] + "/charges"
TIMEOUT = 10  # in seconds, and well below TIME_LIMIT in views.py


class Payment(TypedDict):
    id: str
    order: str
    amount: int  # in minor units
    currency: str  # as Oscar writes it, such as "EUR"
    status: str  # "succeeded", "declined", "pending", or "refunded" (also after a partial refund)


def minor_units(amount: Decimal, currency: str) -> int:
    """Converts an amount for the provider. Providers disagree about the decimal places of some currencies."""
    return round(amount.scaleb(get_currency_precision(currency)))


def charge(order: str, amount: int, currency: str, card: str) -> Payment:
    """Charges a card, and never repeats the request. A decline is a result."""
    body = json.dumps({"order": order, "amount": amount, "currency": currency, "card": card}).encode()
    try:
        response = urlopen(Request(URL, body, {"Content-Type": "application/json"}), timeout=TIMEOUT)
    except HTTPError as error:
        if error.code != 402:
            raise
        response = error
    with response:
        return cast(Payment, json.load(response))


def payments(order: str) -> list[Payment]:
    """Returns every payment of an order. It must not use a cache or a search index that can lag."""
    with urlopen(f"{URL}?{urlencode({'order': order})}", timeout=TIMEOUT) as response:
        return cast(list[Payment], json.load(response))
