"""Makes the payout in its argument with the same call as examples/spring, and prints the ID of the transfer."""

import json
import os
import sys
import urllib.request
from typing import Any

import onced

key, order, card, amount = sys.argv[1].split(",")
payout = {"key": key, "order": order, "card": card, "amount": int(amount)}


def call(query: str, body: bytes | None = None) -> Any:
    with urllib.request.urlopen(os.environ["PROVIDER"] + query, body) as response:
        return json.load(response)


pays = onced.Pays(order=order, lookup=lambda _: "paid" if call(f"?order={order}") else "unpaid", proof=True)
transfer = onced.Client().once(key, lambda: call("", json.dumps(payout).encode()), payout, scope="payouts", timeout="10s", pays=pays)
print(transfer["id"])
