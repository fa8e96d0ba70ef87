"""mode="emergency" sells without a cluster, but not an order that may be paid."""

import threading
from unittest import mock

import shops
import support
from support import onced

PAY = "POST /orders/7/pay"


class Emergency:
    def sell(self, status, order="order", **options):
        self.lookup = status if callable(status) else mock.Mock(return_value=status)
        pays = onced.Pays(order, self.lookup, name=onced.new_key())
        self.serve(onced.Route("POST /orders/{order}/pay", pays=pays), "POST /notes",
                   **{"mode": "emergency", "timeout": 30, **options})

    def test_without_a_cluster(self):
        node = support.Node()
        node.stop()
        client = onced.Client(node.url, log=shops.QUIET)
        for status, want in [("unpaid", (201, 2)), ("failed", (201, 2)), ("paid", ("guard_already_done", 0)),
                             ("pending", ("guard_in_progress", 0)), (None, ("guard_in_progress", 0)),
                             (mock.Mock(side_effect=ConnectionError), ("guard_in_progress", 0))]:
            self.sell(status, client=client)
            self.assertEqual((*self.twice(PAY)[1:], self.lookup.call_count), (*want, 2), status)
        self.assertEqual(self.twice("POST /notes"), (201, 201, 2))

    def test_order_is_checked_while_too_many_reserves_are_stalled(self):
        self.sell("paid")
        observe = getattr(onced, "_observe", onced)
        with mock.patch.object(observe, "_MAX_STALLED", 0), mock.patch.object(observe._Observer, "stalled", create=True,
                                                                              new_callable=mock.PropertyMock):
            self.assertEqual(self.twice(PAY), ("guard_already_done", "guard_already_done", 0))

    def test_lookup_has_the_time_limit_of_protect(self):
        self.sell(lambda _: threading.Event().wait(1.2) or "unpaid")
        self.assertEqual(self.send(PAY), 201)

    def test_only_a_request_that_runs_is_recorded(self):
        self.sell(mock.Mock(side_effect=["paid", "unpaid"]))
        self.assertEqual(self.send(PAY), "guard_already_done")
        self.assertRaisesRegex(onced.OncedError, "key_not_found", self.client.get, self.key)
        self.assertEqual(self.send(PAY), 201)
        self.assertTrue(self.client.reserve(self.key, support.eventually(self.fingerprint), wait=30)["replayed"])

    def fingerprint(self):
        try:
            return self.client.get(self.key)["fingerprint"]
        except onced.OncedError:
            return None

    def test_order_is_checked_without_a_key_or_an_account(self):
        for key, options in ("", {}), (None, {"account": lambda _: None}):
            for status, want in ("paid", ("guard_already_done", 0)), ("unpaid", (201, 2)):
                self.sell(status, **options)
                self.assertEqual(self.twice(PAY, key)[1:], want)

    def test_order_is_checked_inside_a_middleware_that_protects(self):
        outer = {"protect": ["POST /*"], "account": "shared", "client": self.client}
        for status, want in ("paid", 0), ("pending", 0), ("unpaid", 1):
            route = onced.Route("POST /orders/{order}/pay", pays=onced.Pays("order", mock.Mock(return_value=status), name=status))
            self.app = type(self).create(self.view, [{**outer, "protect": [route], "mode": "emergency", "timeout": 30}, outer])
            self.assertEqual(self.twice(PAY)[2], want, status)

    def test_order_cannot_be_determined(self):
        for order, code in (lambda _: None, "invalid_request"), (lambda _: 1 / 0, "unavailable"):
            self.sell("unpaid", order)
            for key in None, "":
                self.assertEqual(self.twice(PAY, key), (code, code, 0))

    def test_observe_never_refuses(self):
        self.sell("paid", mode="observe")
        self.assertEqual(self.twice(PAY), (201, 201, 2))


class Flask(Emergency, shops.Shop):
    create = shops.flask_shop


class FastAPI(Emergency, shops.Shop):
    create = shops.fastapi_shop


class Django(Emergency, shops.Shop):
    create = shops.django_shop
