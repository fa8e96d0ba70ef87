"""Stands in for your authentication and your payment provider."""

import itertools

USERS = {"alice-token": "alice"}
charges = itertools.count(1)


class Declined(Exception):
    pass


async def charge_card(card: str, amount: int, currency: str) -> str:
    if card == "pm_empty":
        raise Declined("The card was declined.")
    return f"ch_{next(charges)}"
