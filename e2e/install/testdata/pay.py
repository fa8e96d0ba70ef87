"""Pays one order at the provider, and prints the receipt."""

import os
from urllib.request import Request, urlopen

import onced


def charge() -> str:
    order = b'{"order":"python","amount":1299}'
    with urlopen(Request(os.environ["PROVIDER"] + "/charge", order, {"Idempotency-Key": "python"})) as response:
        return response.read().decode()


print(onced.Client().once("python", charge))
