"""Oscar's payment hook. onced allows one charge for each order, and the shop's database allows one order for that charge."""

import logging
import uuid
from typing import Any, Optional

from django.db import transaction
from django.shortcuts import redirect
from django.utils.decorators import method_decorator
from oscar.apps.checkout import views
from oscar.apps.payment.exceptions import PaymentError, UnableToTakePayment
from oscar.core.loading import get_model

import onced

from . import provider
from .models import Purchase

TIME_LIMIT = 30  # the seconds after which the provider can no longer book an interrupted charge
DECLINED = "Your card was declined. Please try another one."
UNCONFIRMED = ("We could not confirm the payment for order {}, and you may have been charged. "
               "Please try again in a minute with the same basket, or contact us.")

client = onced.Client()
logger = logging.getLogger("oscar.checkout")


def lookup(order: str) -> str:
    # A refund counts as paid. A decline is not "failed", because an old one would then override a stored success.
    statuses = {payment["status"] for payment in provider.payments(order)} - {"declined"}
    return "pending" if "pending" in statuses else "paid" if statuses else "unpaid"


def pay(order: str, amount: int, currency: str, card: str) -> str:
    """Returns the ID of the order's payment, which this request or an earlier one has made."""
    def charge() -> provider.Payment:
        payment = provider.charge(order, amount, currency, card)
        if payment["status"] not in ("succeeded", "declined"):  # The outcome stays unknown until the lookup settles it.
            raise PaymentError(f"payment {payment['id']} is {payment['status']}")
        return payment

    try:
        found: list[provider.Payment] = [client.once(
            str(uuid.uuid4()), charge, timeout=TIME_LIMIT, lease=TIME_LIMIT, wait=provider.TIMEOUT,
            pays=onced.Pays(order=order, lookup=lookup, proof=True),
            declined=lambda payment: payment["status"] == "declined")]
        if found[0]["status"] == "declined":
            raise UnableToTakePayment(DECLINED)
    except onced.OncedError as error:
        if error.code != "guard_already_done":
            raise
        # The refusal does not prove that the provider has the money, or how much.
        found = [payment for payment in provider.payments(order) if payment["status"] != "declined"]
    got = [(payment["order"], payment["amount"], payment["currency"], payment["status"]) for payment in found]
    if got != [(order, amount, currency, "succeeded")]:
        raise PaymentError(f"expected one payment of {amount} {currency} in minor units, but the provider has {got}")
    return found[0]["id"]


@method_decorator(transaction.non_atomic_requests, name="dispatch")
class PaymentDetailsView(views.PaymentDetailsView):
    reference: Optional[str] = None  # the ID of the payment, unless the order is free

    def generate_order_number(self, basket: Any) -> str:
        """Returns the basket's first number for every attempt, because onced would allow a charge for each number."""
        number = super().generate_order_number(basket)
        purchase, _ = Purchase.objects.get_or_create(basket_id=basket.id, defaults={"number": number})
        return str(purchase.number)

    def freeze_basket(self, basket: Any) -> None:
        """Leaves the basket open. After a crash, a frozen one would be replaced, and paid again as a new order."""

    def restore_frozen_basket(self) -> None:
        """Does nothing, so that a failed request cannot reopen a basket that another one has submitted."""

    def handle_payment(self, order_number: object, total: Any, **kwargs: Any) -> None:
        order = str(order_number)
        try:
            amount = provider.minor_units(total.incl_tax, total.currency)
            if amount == 0 and lookup(order) == "unpaid":
                return
            self.reference = pay(order, amount, total.currency, self.request.POST.get("card", ""))
            card, _ = get_model("payment", "SourceType").objects.get_or_create(code="card", defaults={"name": "Card"})
            self.add_payment_source(get_model("payment", "Source")(
                source_type=card, reference=self.reference, currency=total.currency,
                amount_allocated=total.incl_tax, amount_debited=total.incl_tax))
            self.add_payment_event("Paid", total.incl_tax, self.reference)
        except UnableToTakePayment:
            raise
        except Exception as error:  # Oscar would tell the customer that no payment has been taken.
            logger.exception("order %s is not confirmed; check its payments at the provider: %s", order, error)
            raise UnableToTakePayment(UNCONFIRMED.format(order)) from error

    @transaction.atomic
    def place_order(self, *, basket: Any, **kwargs: Any) -> Any:
        basket.submit()  # This locks the basket's row, so a second request waits here, and then finds the order.
        self.earlier_order = basket.order_set.filter(sources__reference=self.reference).first()
        # A voucher that has reduced the price counts as used, even if another tab has removed it from the open basket.
        basket.vouchers.add(*(offer["voucher"] for offer in basket.offer_applications if offer["voucher"]))
        return self.earlier_order or super().place_order(basket=basket, **kwargs)

    def handle_successful_order(self, order: Any) -> Any:
        if not self.earlier_order:
            return super().handle_successful_order(order)
        self.checkout_session.flush()  # The request that has placed the order sends the email and the signal.
        self.request.session["checkout_order_id"] = order.id
        return redirect(self.get_success_url())
