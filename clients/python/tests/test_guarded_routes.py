"""Tests labels and guards in the middleware, with real servers, real frameworks, and a real node."""

import json
import unittest
import urllib.request
import uuid
from concurrent.futures import ThreadPoolExecutor

import support
from support import Gate, Reply, onced, open_request, send


def setUpModule():
    global node, cluster
    node = support.Node()
    unittest.addModuleCleanup(node.stop)
    cluster = onced.Client(node.url)


def result(reply):
    """Returns the code of an error of onced, or the status of the handler."""
    return reply.json()["code"] if reply.headers["Content-Type"] == "application/problem+json" else reply.status


class Shop:
    """The tests that each framework must pass."""

    @classmethod
    def setUpClass(cls):
        cls.server = cls.start()
        cls.addClassCleanup(cls.server.stop)

    def setUp(self):
        self.order, self.before = "A-" + uuid.uuid4().hex, self.count()

    def count(self):
        return int(send(self.server, "/runs", method="GET").body)

    def runs(self):
        return self.count() - self.before

    def post(self, action="pay", body=None, key=None, **options):
        """Sends a request with a new key, which it leaves in self.key."""
        self.key = key or uuid.uuid4().hex
        return send(self.server, action if action[0] == "/" else f"/orders/{self.order}/{action}", body, self.key, **options)

    def record(self):
        return cluster.get(self.key, account="acme")

    def hold(self, action):
        """Starts a request. Returns a function that lets it finish."""
        gate = Gate()
        self.addCleanup(gate.close)
        connection = open_request(self.server, f"/orders/{self.order}/{action}", {"gate": gate.number}, uuid.uuid4().hex)
        self.addCleanup(connection.close)
        gate.wait()
        return lambda: gate.open() or Reply(connection.getresponse())

    def test_second_key(self):
        self.assertEqual(result(self.post()), 201)
        first, record = self.key, self.record()
        self.assertEqual((record["labels"], record["once_per"]),
                         ({"order": self.order}, {"label": "order", "name": "POST /orders/{}/pay"}))
        refusal = self.post()
        self.assertEqual((refusal.status, result(refusal), refusal.json()["retry"], refusal.replayed),
                         (409, "guard_already_done", "stop", None))
        self.assertEqual(refusal.headers["Onced-Outcome"], "not-executed")
        self.assertNotIn(first.encode(), refusal.body)
        self.assertRaisesRegex(onced.OncedError, "key_not_found", self.record)
        self.assertEqual((self.post(key=first).replayed, self.runs()), ("true", 1))

    def test_keys_at_once(self):
        with ThreadPoolExecutor(8) as pool:
            replies = list(pool.map(lambda _: send(self.server, f"/orders/{self.order}/pay", {}, uuid.uuid4().hex), range(8)))
        self.assertEqual((sorted(reply.status for reply in replies), self.runs()), ([201] + [409] * 7, 1))

    def test_routes_are_apart(self):
        self.assertEqual([result(self.post(action)) for action in ("/orders", "/orders", "pay", "refund", "refund")],
                         [201, 201, 201, 201, "guard_already_done"])

    def test_spellings_of_a_url(self):
        self.post()
        for path in "/orders/A-{}/pay/", "/ORDERS/A-{}/Pay", "/orders/%41%2D{}/p%61y", "/orders//A-{}/pay?a=1":
            self.assertEqual(result(self.post(path.format(self.order[2:]))), "guard_already_done", path)
        self.assertEqual(result(self.post(headers={"X-HTTP-Method-Override": "PUT"})), "guard_already_done")
        self.assertEqual(result(self.post(f"/orders/{self.order.lower()}/pay")), 201)

    def test_spellings_of_a_number(self):
        number = uuid.uuid4().int
        self.assertEqual([result(self.post(f"/numbers/{text}/pay")) for text in (number, f"00{number}", f"{number}.0")],
                         [201, "guard_already_done", "invalid_request"])

    def test_accounts(self):
        self.assertEqual([result(self.post(action, headers={"X-Account": account}))
                          for action in ("pay", "gift") for account in ("ann", "bob")], [201, 201, 201, "guard_already_done"])

    def test_running_and_unknown(self):
        finish = self.hold("capture")
        refusal = self.post("cancel")
        self.assertEqual((result(refusal), refusal.headers["Retry-After"]), ("guard_in_progress", "1"))
        self.assertEqual(finish().status, 201)
        self.assertEqual(result(self.post("cancel", key=self.key)), 201)
        self.assertEqual(self.post("capture", {"fail": True}).status, 500)
        self.assertEqual(result(self.post("cancel")), "guard_outcome_unknown")

    def test_declines(self):
        for status, mark, want in [(402, None, 201), (429, None, 201), (200, "declined", 201), (503, "declined", 201),
                                   (402, "executed", "guard_already_done"), (402, "maybe", "guard_outcome_unknown")]:
            for size in 1, 5000:
                with self.subTest(status=status, mark=mark, size=size):
                    self.order = uuid.uuid4().hex
                    body = {"status": status, "size": size, "headers": {"Onced-Outcome": mark} if mark else {}}
                    first, retry = self.post("pay", body), self.post("pay", body, self.key)
                    if mark in ("declined", "executed"):
                        self.assertEqual((first.status, retry.replayed), (status, "true"))
                        self.assertEqual((first.headers["Onced-Outcome"], retry.headers["Onced-Outcome"]), (None, None))
                    self.assertEqual(result(self.post()), want)

    def test_mark_reaches_a_gateway(self):
        """The gateway sends Onced-Token, and can have the guard."""
        for status, mark, size in (402, "executed", 1), (402, "executed", 5000), (200, "declined", 1):
            body, headers = {"status": status, "size": size, "headers": {"Onced-Outcome": mark}}, {"Onced-Token": "7"}
            replies = self.post("/orders", body, headers=headers), self.post("/orders", body, self.key, headers=headers)
            self.assertEqual([reply.headers["Onced-Outcome"] for reply in replies], [mark, mark])

    def test_decline_is_replayed_to_a_gateway(self):
        body = {"status": 200, "headers": {"Onced-Outcome": "declined"}}
        self.post("/orders", body)
        self.assertEqual(self.post("/orders", body, self.key, headers={"Onced-Token": "7"}).headers["Onced-Outcome"], "declined")

    def test_route_without_labels_stores_no_mark(self):
        self.post("/orders", {"status": 402, "headers": {"Onced-Outcome": "executed"}})
        self.assertNotIn("onced-outcome", json.dumps(self.record()).lower())

    def test_labels_from_the_body(self):
        number = uuid.uuid4().int
        self.assertEqual(result(self.post("/shops/north/invoices", {"invoice": number, "customer": True})), 201)
        self.assertEqual(self.record()["labels"], {"invoice": str(number), "shop": "north"})
        self.assertEqual(result(self.post("/shops/south/invoices", {"invoice": str(number)})), "guard_already_done")

    def test_request_without_the_value(self):
        for body in {}, {"invoice": None}, {"invoice": "undefined"}, {"invoice": 1.5}, {"invoice": [1]}, b"{", b"\xff":
            reply = self.post("/shops/north/invoices", body)
            self.assertEqual((reply.status, result(reply)), (400, "invalid_request"), body)
            self.assertIn("the label invoice", reply.json()["detail"])
        self.assertEqual((result(self.post("/shops/north/invoices", {"outage": True})), self.runs()), ("unavailable", 0))
        self.assertEqual([result(self.post("note", body)) for body in ({}, {"outage": True})], [201, 201])

    def test_optional_key(self):
        self.assertEqual([result(send(self.server, f"/orders/{self.order}/{action}")) for action in ("pay", "note")],
                         ["idempotency_key_required", 201])

    def test_page(self):
        self.post()
        page = self.post(headers={"Sec-Fetch-Mode": "navigate"})
        self.assertEqual((page.status, page.headers["Content-Type"]), (409, "text/html; charset=utf-8"))
        self.assertRegex(page.body.decode(), "<h1>[^<]*already[^<]*</h1>")

    def test_inner_refusal(self):
        inner = {"inner": self.order}
        blocker = cluster.reserve(self.order, labels={"order": self.order}, once_per=onced.Guard("order", name="order"))
        for action, body, want in [
            ("pay", {"catch": True, "status": 400}, "unknown"),
            ("/orders", {"catch": True, "status": 409, "headers": {"Onced-Outcome": "not-executed"}}, "key_not_found"),
            ("/orders", {"catch": True, "status": 409}, "unknown"),
            ("/orders", {"catch": True}, "completed"),
            ("refund", {}, "unknown"),  # An exception handler does not know what has happened.
        ]:
            with self.subTest(action=action, body=body):
                self.order = uuid.uuid4().hex  # An unknown outcome blocks the order.
                self.post(action, {**inner, **body})
                self.assertEqual(self.state(), want)
        cluster.complete(inner["inner"], blocker["token"], {"status": 200})
        self.assertEqual((self.post("/orders", inner).status, self.state()), (409, "completed"))

    def state(self):
        try:
            return self.record()["state"]
        except onced.OncedError as error:
            return error.code

    def test_wait(self):
        self.server = self.start(WAIT="60")
        self.addCleanup(self.server.stop)
        finish = self.hold("capture")
        connection = open_request(self.server, f"/orders/{self.order}/cancel", {}, uuid.uuid4().hex)
        self.addCleanup(connection.close)
        self.assertEqual((self.count(), finish().status, connection.getresponse().status), (1, 201, 201))

    def test_observe(self):
        self.server, before = self.start(MODE="observe"), observed("guarded")
        self.addCleanup(self.server.stop)
        for _ in range(2):
            self.assertEqual(result(self.post()), 201)
            support.eventually(lambda: self.state() == "completed")
        self.assertEqual(self.record()["would_refuse"], "guard_already_done")
        self.assertEqual(result(self.post("/shops/north/invoices")), 201)
        support.eventually(lambda: observed("guarded") == before + 1)


def observed(name):
    with urllib.request.urlopen(node.url + "/metrics", timeout=support.TIMEOUT) as metrics:
        lines = metrics.read().decode().splitlines()
    return sum(float(line.split()[-1]) for line in lines if "observed" in line and f'result="{name}"' in line)


class MountingShop(Shop):
    def test_pattern_below_a_mount_needs_a_name(self):
        self.assertEqual([result(self.post(f"/mounted/{self.order}/{action}")) for action in ("pay", "capture", "capture")],
                         ["unavailable", 201, "guard_already_done"])

    def test_pattern_with_the_mount(self):
        self.assertEqual([result(self.post(f"/mounted/{self.order}/refund")) for _ in range(2)], [201, "guard_already_done"])


class FastAPI(MountingShop, unittest.TestCase):
    @staticmethod
    def start(**environment):
        support.require("fastapi")
        return support.uvicorn("guard_apps:fastapi", node, "--root-path=/api", **environment)


class Flask(MountingShop, unittest.TestCase):
    @staticmethod
    def start(**environment):
        support.require("flask")
        return support.gunicorn("guard_apps:flask", node, "--threads=8", **environment)


class Django(Shop, unittest.TestCase):
    @staticmethod
    def start(**environment):
        support.require("django", "rest_framework")
        return support.gunicorn("guard_apps:django", node, "--threads=8", **environment)

    def test_format_suffix(self):
        self.assertEqual([result(self.post(f"/carts/{self.order}{suffix}")) for suffix in ("", ".json")],
                         [201, "guard_already_done"])


if __name__ == "__main__":
    unittest.main()
