"""The scenarios of TestPaymentHook. The variable HOOK has the code from docs/payments.md."""

import itertools
import os
import unittest
from concurrent.futures import ThreadPoolExecutor
from types import ModuleType, SimpleNamespace

import onced

hook = ModuleType("hook")
exec(os.environ["HOOK"], vars(hook))
numbers = itertools.count(1)


class Provider:
    """Books every charge. The card "slow" times out, and its charge appears only after book_late."""

    def __init__(self):
        self.paid, self.declined, self.late = [], [], []
        self.during_charge = None

    def charge(self, purchase, amount, card):
        action, self.during_charge = self.during_charge, None
        if action:
            with ThreadPoolExecutor() as other_request:
                other_request.submit(action).result()
        if card == "slow":
            self.late.append(purchase)
            raise TimeoutError
        if card == "declined":
            self.declined.append(purchase)
            return {"status": "declined"}
        self.paid.append(purchase)
        return {"status": "succeeded"}

    def book_late(self):
        self.paid.append(self.late.pop())

    def lookup(self, purchase):
        if purchase in self.paid:
            return "paid"
        return "failed" if purchase in self.declined else "unpaid"


def new_order(cart):
    order = SimpleNamespace(number=str(next(numbers)), total=1250)
    hook.on_new_order(order, cart)
    return order


def click(order, card="good"):
    """Turns every outcome into a message, like a shop that always responds with 200."""
    try:
        return hook.pay(order, card)["status"]
    except onced.OncedError as error:
        return error.code
    except TimeoutError:
        return "timeout"


class PaymentHook(unittest.TestCase):
    def setUp(self):
        self.provider = Provider()
        hook.charge, hook.lookup = self.provider.charge, self.provider.lookup
        self.cart = SimpleNamespace()
        hook.on_new_cart(self.cart)

    def test_retry_before_a_late_charge(self):
        order = new_order(self.cart)
        self.assertEqual(click(order, "declined"), "declined")
        self.assertEqual(click(order, "slow"), "timeout")
        self.assertEqual(click(order), "guard_outcome_unknown")
        self.provider.book_late()
        self.assertEqual(click(order), "guard_already_done")
        self.assertEqual(len(self.provider.paid), 1)

    def test_double_click_creates_two_orders(self):
        first, second = new_order(self.cart), new_order(self.cart)
        self.provider.during_charge = lambda: self.assertEqual(click(second), "guard_in_progress")
        self.assertEqual(click(first), "succeeded")
        self.cart.purchase = None  # The second order can still be paid from its own page.
        self.assertEqual(click(second), "guard_already_done")
        self.assertEqual(len(self.provider.paid), 1)

    def test_next_purchase_is_charged(self):
        self.assertEqual(click(new_order(self.cart)), "succeeded")
        hook.on_new_cart(self.cart)
        self.assertEqual(click(new_order(self.cart)), "succeeded")
        self.assertEqual(len(self.provider.paid), 2)

    def test_switch_during_a_purchase(self):
        old = SimpleNamespace(number="A-1042", total=1250, purchase=None)
        with self.assertRaises(TimeoutError):
            hook.client.once("before the switch", lambda: hook.charge(old.number, old.total, "slow"), timeout="30s",
                             pays=onced.Pays(order=old.number, lookup=hook.lookup, proof=True))
        orders = [old, new_order(SimpleNamespace(purchase=old.number))]
        for order in orders:
            self.assertEqual(click(order), "guard_outcome_unknown")
        self.provider.book_late()
        for order in orders:
            self.assertEqual(click(order), "guard_already_done")
        self.assertEqual(self.provider.paid, [old.number])


unittest.main()
