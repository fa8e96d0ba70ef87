"""Interrupts operations in real servers with real frameworks and a real node, and lets lookups and steps settle them."""

import http.client
import socket
import sys
import tempfile
import unittest
import uuid
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import support
from support import eventually, onced

ACCOUNT = "ann+x@example.com"  # Its tenant has another name.
APP = "checkout_apps:app"


def uwsgi(app, node, **environment):
    support.require("pyuwsgi")
    with socket.create_server(("127.0.0.1", 0)) as listener:
        command = [sys.executable, "-c", "import pyuwsgi; pyuwsgi.run()", "--master", "--die-on-term", "--threads=4",
                   f"--http-socket=fd://{listener.fileno()}", f"--chdir={support.TESTS}", f"--module={app}"]
        server = support.Process(command, "spawned uWSGI worker", [listener.fileno()], ONCED_NODES=node.url, **environment)
        server.address = f"127.0.0.1:{listener.getsockname()[1]}"
    return server


class Shop:
    """A server with the application, and the scenarios that it must pass."""

    def __init__(self, test, node, framework, serve, *options):
        self.test, self.cluster = test, onced.Client(node.url)
        directory = tempfile.TemporaryDirectory()
        test.addCleanup(directory.cleanup)
        self.provider, self.forks = Path(directory.name), serve is not support.uvicorn
        self.serve = lambda: serve(APP, node, *options, PROVIDER=directory.name, FRAMEWORK=framework)

    def start(self):
        self.server = self.serve()
        self.test.addCleanup(self.server.stop)

    def lines(self, name):
        path = self.provider / name
        return path.read_text().split() if path.exists() else []

    def order(self, point, kind, **more):
        return {"id": uuid.uuid4().hex, "fault": [point, kind], **more}

    def send(self, path, order):
        """Repeats a request that has not started, because a busy machine has let its short lease expire."""
        def attempt():
            reply = support.send(self.server, path, order, order["id"], headers={"X-Account": ACCOUNT})
            return reply.status != 503 and reply

        return eventually(attempt)

    def finish(self, path, order):
        """Repeats a request as long as its response says so."""
        def attempt():
            reply = self.send(path, order)
            return not onced.advise(reply.status, reply.headers, reply.body).repeat and reply

        return eventually(attempt)

    def state(self, order):
        try:
            return self.cluster.get(order["id"], account=ACCOUNT)["state"]
        except onced.OncedError as error:
            return error.code

    def crash(self, path, order):
        """Sends a request that kills its process. A server that forks replaces the worker by itself."""
        self.test.assertRaises((OSError, http.client.HTTPException), self.send, path, order)
        if not self.forks:
            self.server.wait()
            self.start()

    def settles_in_the_background(self):
        """No request reaches the new process, and the parent of the workers runs no lookups."""
        lost, charged = self.order("before charge", "raise"), self.order("after charge", "kill")
        self.test.assertEqual(self.send("/charge", lost).status, 500)
        self.crash("/charge", charged)
        eventually(lambda: (self.state(lost), self.state(charged)) == ("key_not_found", "completed"))
        self.test.assertEqual(str(self.server.process.pid) in self.lines("askers"), not self.forks)
        replay, first = self.send("/charge", charged), self.send("/charge", lost)
        self.test.assertEqual((replay.status, replay.replayed, replay.json()),
                              (201, "true", {"id": charged["id"], "account": ACCOUNT}))
        self.test.assertEqual((first.status, first.replayed), (201, "false"))
        self.test.assertEqual([self.lines(order["id"]) for order in (lost, charged)], [["charge"]] * 2)

    def resumes(self):
        orders = [self.order(point, "raise", lookup=True, catch=catch)
                  for point in ("before charge", "after charge") for catch in (False, True)]
        for order in orders:
            stopped = self.send("/checkout", order)
            self.test.assertEqual((stopped.status, stopped.json()["code"], stopped.json()["retry"]),
                                  (504, "outcome_unknown", "same_key"))
            eventually(lambda order=order: "charge" in self.lines(order["id"] + ".unknown"))
        orders.append(self.order("after stock", "kill", lookup=True))
        self.crash("/checkout", orders[-1])
        for order in orders:
            done = self.finish("/checkout", order)
            self.test.assertEqual(done.status, 201, done.body)
            self.test.assertEqual(self.lines(order["id"] + ".effects"), ["stock", "charge"])
            self.test.assertEqual([self.lines(result["id"]) for result in done.json()], [["stock"], ["charge"]])
            self.test.assertEqual(self.send("/checkout", order).body, done.body)


class Servers(unittest.TestCase):
    def test_recovery(self):
        """All servers run at the same time, because they wait most of the time."""
        support.require("fastapi", "flask", "django", "gevent")
        node = support.Node()
        self.addCleanup(node.stop)
        shops = {"FastAPI": (True, "fastapi", support.uvicorn),
                 "Flask": (True, "flask", support.gunicorn, "--threads=4", "--preload"),
                 "Django": (True, "django", support.gunicorn, "--threads=4"),
                 "gevent": (False, "flask", support.gunicorn, "--worker-class=gevent", "--preload"),
                 "uWSGI": (False, "flask", uwsgi)}

        def run(with_steps, *server):
            shop = Shop(self, node, *server)
            shop.start()
            shop.settles_in_the_background()
            if with_steps:
                shop.resumes()

        with ThreadPoolExecutor(len(shops)) as pool:
            results = {name: pool.submit(run, *shop) for name, shop in shops.items()}
        for name, result in results.items():
            with self.subTest(name):
                result.result()


if __name__ == "__main__":
    unittest.main()
