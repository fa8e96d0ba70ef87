"""Oscar's pages, and what the tests need to watch and pause them."""

import os
import threading
from urllib.request import urlopen

from checkout import provider
from django.apps import apps
from django.conf import settings
from django.core import mail
from django.db import connection
from django.dispatch import receiver
from django.http import HttpResponse
from django.urls import include, path
from oscar.apps.basket.models import Basket
from oscar.apps.checkout.signals import post_payment, pre_payment
from oscar.apps.checkout.views import PaymentDetailsView
from oscar.apps.order.signals import order_placed

POINTS = {pre_payment: "pre_payment", post_payment: "post_payment", order_placed: "order_placed"}
current = threading.local()


@receiver(list(POINTS))
def pause(signal, view=None, **kwargs):
    """Stops a request at the signal that its field "pause" names, until the test releases it."""
    if view:
        current.point = view.request.POST.get("pause")
    if current.point == POINTS[signal]:
        urlopen(os.environ["PAUSE_URL"] + "/charges", b'{"order": "pause"}').close()


def number(request):
    return HttpResponse(str(100000 + request.basket.id))


def state(request, number):
    basket = Basket.objects.get(id=number - 100000)
    facts = [basket.status]
    for order in basket.order_set.all():
        facts += [f"{order.num_items} for {order.total_incl_tax * 100:.0f}"]
        facts += [f"source {s.reference} {s.amount_debited * 100:.0f} {s.currency}" for s in order.sources.all()]
        facts += [f"event {event.reference}" for event in order.payment_events.all()]
        facts += ["email" for message in getattr(mail, "outbox", []) if order.number in message.subject]
        facts += ["voucher" for _ in order.voucherapplication_set.all()]
    return HttpResponse(", ".join(facts))


def blocked(request):
    with connection.cursor() as cursor:
        cursor.execute("SELECT count(*) FROM pg_locks WHERE NOT granted")
        return HttpResponse(f"{cursor.fetchone()[0]} blocked")


class UnprotectedView(PaymentDetailsView):
    def handle_payment(self, order_number, total, **kwargs):
        provider.charge(str(order_number), int(total.incl_tax * 100), total.currency, self.request.POST["card"])


urlpatterns = [
    path("test/number", number),
    path("test/state/<int:number>", state),
    path("test/blocked", blocked),
    *([] if settings.PROTECTED else [path("checkout/preview/", UnprotectedView.as_view(preview=True))]),
    path("i18n/", include("django.conf.urls.i18n")),
    path("", include(apps.get_app_config("oscar").urls[0])),
]
