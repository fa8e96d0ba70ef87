"""Requests that a pattern covers only because they have a key."""

from unittest import mock

import shops
from support import onced

ONCE, TWICE = (201, 201, 1), (201, 201, 2)


class KeyedWrites:
    def test_pattern_without_a_method_covers_updates(self):
        self.serve("/refunds/{id}", "POST /charges", "/orders")
        for request in "PUT /refunds/7", "DELETE /refunds/7", "PUT /orders.json":
            self.assertEqual(self.twice(request), ONCE, request)
            self.assertEqual(self.twice(request, key=""), TWICE, request)
        for request in "PUT /charges", "GET /refunds/7":
            self.assertEqual(self.twice(request), TWICE, request)

    def test_each_method_has_its_scope(self):
        for scope, prefix in ("", ""), ("shop", "shop "):
            self.serve("/refunds/{id}", scope=scope)
            for method, stored in ("POST", scope), ("PUT", prefix + "method:PUT"), ("DELETE", prefix + "method:DELETE"):
                self.assertEqual(self.twice(f"{method} /refunds/7", self.key), ONCE)
                self.assertEqual(self.client.get(self.key, scope=stored)["request"], f"{method} /refunds/7")

    def test_named_method_keeps_its_record(self):
        self.serve("/*", "PUT /refunds/{id}")
        self.assertEqual(self.twice("PUT /refunds/7", self.key), ONCE)
        self.assertEqual(self.client.get(self.key)["route"], "PUT /refunds/{id}")

    def test_update_has_nothing_that_describes_the_post(self):
        unused = mock.Mock()
        self.serve("/orders/{order}", key=unused, labels=unused, once_per="order", pays=onced.Pays("order", unused),
                   lookup=unused, lookup_name=self.key, timeout=30, account=lambda _: "ann", scope="shop")
        self.assertEqual([self.twice("PUT /orders/7") for _ in range(2)], [ONCE, ONCE])
        self.response = 500, {}
        self.assertEqual(self.twice("PUT /orders/7", self.key), (500, "outcome_unknown", 1))
        self.assertNotIn("lookup", self.client.get(self.key, scope="shop method:PUT", account="ann"))
        unused.assert_not_called()

    def test_update_is_not_resumed(self):
        self.serve("/refunds/{id}", steps=True, timeout=30)
        self.response = 500, {}
        self.assertEqual(self.twice("PUT /refunds/7"), (500, "outcome_unknown", 1))

    def test_middleware_that_is_used_twice(self):
        self.serve("/refunds/{id}", "POST /charges", layers=2)
        self.assertEqual([self.twice("PUT /refunds/7"), self.twice("POST /charges.json")], [ONCE, ONCE])

    def test_suffixes(self):
        self.serve("POST /charges", "POST /order")
        for request in "POST /charges.json", "POST /charges.XML", "POST /charges.json/":
            self.assertEqual(self.twice(request), ONCE, request)
        self.assertEqual([self.twice("POST /order.cancel"), self.twice("POST /charges.json", key="")], [TWICE, TWICE])
        self.assertEqual([self.send("POST /charges"), self.send("POST /charges.json")], [201, "idempotency_conflict"])

    def test_suffix_gets_the_guard_unless_it_has_a_pattern(self):
        self.serve(onced.Route("POST /{order}/ship", once_per="order"), "POST /{order}/ship.xml")
        paths = f"POST /{self.key}/ship", f"POST /{self.key}/ship.json", f"POST /{self.key}/ship.xml"
        self.assertEqual([self.twice(path)[0] for path in paths], [201, "guard_already_done", 201])

    def test_joined_calls(self):
        self.serve("POST /trpc/create", "POST /tags/{names}")
        for request in "POST /trpc/create,track", "POST /trpc/track,create?batch=1", "POST /trpc/create%2Ccreate":
            self.assertEqual(self.twice(request), ("invalid_request", "invalid_request", 0), request)
        self.assertEqual([self.twice("POST /trpc/create,track", key=""), self.twice("POST /trpc/list,track")], [TWICE, TWICE])
        self.assertEqual(self.twice("POST /tags/a,b"), ONCE)

    def test_observing_refuses_nothing(self):
        self.serve("/trpc/create", mode="observe")
        self.assertEqual([self.twice("POST /trpc/create,track"), self.twice("PUT /trpc/create")], [TWICE, TWICE])


class Flask(KeyedWrites, shops.Shop):
    create = shops.flask_shop


class FastAPI(KeyedWrites, shops.Shop):
    create = shops.fastapi_shop


class Django(KeyedWrites, shops.Shop):
    create = shops.django_shop
