"""The pages of a shop that creates an order number for each click. A second checkout runs the hook of docs/payments.md."""

import os
from collections import Counter
from types import ModuleType, SimpleNamespace

import urls
from checkout import provider
from django.db.transaction import non_atomic_requests
from django.dispatch import receiver
from django.urls import path
from oscar.apps.basket.signals import basket_addition
from oscar.apps.checkout.views import PaymentDetailsView
from oscar.apps.order.utils import OrderNumberGenerator
from oscar.apps.payment.exceptions import UnableToTakePayment

clicks = Counter()


def order_number(self, basket):
    clicks[basket.id] += 1
    return 100000 * clicks[basket.id] + basket.id


def lookup(purchase):
    statuses = {payment["status"] for payment in provider.payments(purchase)}
    if "succeeded" in statuses:
        return "paid"
    return "failed" if statuses else "unpaid"


OrderNumberGenerator.order_number = order_number
hook = ModuleType("hook")
hook.lookup = lookup
hook.charge = lambda purchase, amount, card: provider.charge(purchase, amount, "EUR", card)
exec(os.environ["HOOK"], vars(hook))


@receiver(basket_addition)
def fill_cart(request, **kwargs):
    if request.basket.num_items == 1:
        cart = SimpleNamespace()
        hook.on_new_cart(cart)
        request.session["cart"] = vars(cart)


class HookView(PaymentDetailsView):
    def freeze_basket(self, basket):
        """Lets a second click find the basket, as it does if it arrives together with the first."""

    def restore_frozen_basket(self):
        """Has nothing to restore."""

    def handle_payment(self, order_number, total, **kwargs):
        order = SimpleNamespace(number=str(order_number), total=int(total.incl_tax * 100))
        hook.on_new_order(order, SimpleNamespace(**self.request.session["cart"]))
        try:
            payment = hook.pay(order, self.request.POST["card"])
        except Exception as error:
            raise UnableToTakePayment(str(error)) from error
        if payment["status"] == "declined":
            raise UnableToTakePayment("Your card was declined.")


urlpatterns = [path("test/hook", non_atomic_requests(HookView.as_view(preview=True))), *urls.urlpatterns]
