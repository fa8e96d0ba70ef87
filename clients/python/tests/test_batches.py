"""Concurrent calls at a real node. The tests decide when a batch leaves, and what happens to it on its way."""

import asyncio
import enum
import json
import logging
import os
import threading
import time
import unittest
import uuid
from concurrent.futures import Future, ThreadPoolExecutor
from unittest import mock

from support import MODULES, TIMEOUT, Node, eventually, onced, require

BATCHES = onced._batches if MODULES else onced
QUIET = logging.Logger("quiet", logging.CRITICAL)
KEYS = ["a", "b", "c"]


def setUpModule():
    global node
    node = Node()
    unittest.addModuleCleanup(node.stop)


def lose(_response):
    raise ConnectionResetError


def change_results(change):
    return lambda response: (*response[:2], json.dumps({"results": change(json.loads(response[2])["results"])}).encode())


FAULTS = {
    "lost": lose,
    "page of a proxy": lambda _: (404, {}, b"<html>"),
    "another cluster": lambda response: (200, {**response[1], "onced-cluster": "f" * 32}, response[2]),
    "another order": change_results(lambda results: results[::-1]),
    "too few": change_results(lambda results: results[:2]),
    "no leader": change_results(lambda _: [{"status": 503, "code": "unavailable"}] * 3),
    "invalid": change_results(lambda _: [{"status": 400, "code": "invalid_request"}] * 3),
}


class Case(unittest.TestCase):
    def setUp(self):
        self.enterContext(mock.patch.object(BATCHES, "_BATCH_TIME", TIMEOUT))
        self.pool = self.enterContext(ThreadPoolExecutor(8))
        self.connect()

    def connect(self):
        self.client, self.other = onced.Client(node.url, log=QUIET), onced.Client(node.url)
        self.scope, self.sent, self.runs = uuid.uuid4().hex, [], []
        self.on_batch = self.on_call = lambda response: response
        self.client.once(self.scope, int)
        send = self.client.nodes[0].send

        def watched(connection, method, path, *more):
            hook = self.on_batch if path == "/v1/batch" else self.on_call
            self.sent.append(path.partition("?")[0].removeprefix("/v1/").removeprefix("keys/"))
            return hook(send(connection, method, path, *more))

        self.client.nodes[0].send = watched

    def gather(self, *sizes):
        """Makes the next batches of the client wait for these numbers of members. Later calls are alone."""
        left = list(sizes)

        def gather(batch):
            eventually(lambda: len(batch.members) >= left[0])
            left.pop(0)
            batch.lane.close(batch)

        self.enterContext(mock.patch.object(BATCHES._Batch, "gather", gather))
        self.enterContext(mock.patch.object(BATCHES._Lane, "enter", lambda _, member: left and member.client is self.client))

    def reserve(self, key, **options):
        return self.pool.submit(self.client.reserve, key, **{"scope": self.scope, **options})

    def record(self, key, **options):
        try:
            return self.other.get(key, **{"scope": self.scope, **options})
        except onced.OncedError as error:
            return {"state": error.code}

    def hold(self, hook):
        """Holds back responses until the returned event is set."""
        event = threading.Event()
        self.addCleanup(event.set)
        setattr(self, hook, lambda response: event.wait(TIMEOUT) and response)
        return event


class Threads(Case):
    def test_a_key_that_is_turned_away_is_not_sent_again(self):
        self.gather(3)
        self.on_batch = change_results(lambda _: [{"status": 503, "code": "unavailable", "refused": "overload"}] * 3)
        errors = [call.exception() for call in [self.reserve(key) for key in KEYS]]
        self.assertEqual([(error.code, error.uncertain) for error in errors], [("unavailable", False)] * 3)
        self.assertEqual((self.sent, self.client.nodes[0].alone_until), (["batch"], 0))

    def test_only_concurrent_calls_gather(self):
        with mock.patch.object(BATCHES._Batch, "gather", autospec=True, side_effect=BATCHES._Batch.gather) as gather:
            for key in "vwxyz":
                self.reserve(key).result()
            self.hold("on_call")
            for key in KEYS:
                self.reserve(key)
            eventually(lambda: len(self.sent) == 8)
            gather.assert_not_called()
            self.on_call = self.on_batch
            for key in "def":  # The waiting calls cost only the first of these a pause.
                self.reserve(key).result()
            gather.assert_called_once()

    def test_own_results(self):
        self.gather(3)
        for key, call in [(key, self.reserve(key, account=f"ü {key}", wait=30)) for key in KEYS]:
            self.assertEqual(call.result()["token"], self.record(key, account=f"ü {key}")["token"])
            self.assertEqual(call.result().keys(), self.other.reserve(uuid.uuid4().hex).keys())
        self.assertEqual(self.sent, ["batch"])

    def test_bad_calls(self):
        self.other.reserve("b", "other", scope=self.scope)
        self.gather(3)
        self.assertRaises(UnicodeError, self.reserve("d", fingerprint="\ud800").result)
        good, *bad = self.reserve("a"), self.reserve("b", wait=30), self.reserve("c", color="red")
        self.assertFalse(good.result()["replayed"])
        self.assertEqual([(call.exception().code, call.exception().uncertain) for call in bad],
                         [("idempotency_conflict", False), ("invalid_request", False)])
        self.assertEqual(self.sent, ["batch", "c/reserve"])

    def test_faults(self):
        for name, fault in FAULTS.items():
            with self.subTest(name):
                self.connect()
                self.gather(3)
                self.on_batch = fault
                for key, call in [(key, self.reserve(key)) for key in KEYS]:
                    self.assertEqual(call.result()["token"], self.record(key)["token"])
                self.assertCountEqual(self.sent, ["batch", "a/reserve", "b/reserve", "c/reserve"])

    def test_lost_batch_is_canceled(self):
        self.gather(3, 3)  # The releases would hang in the second batch, if the client did not pause its batches.
        self.on_batch = lose
        self.on_call = lambda _: (429, {"content-type": "application/problem+json"}, b'{"code":"rate_limited"}')
        with mock.patch.object(BATCHES, "_ALONE_TIME", 2 * TIMEOUT):
            self.assertEqual([call.exception().uncertain for call in list(map(self.reserve, KEYS))], [True] * 3)
        eventually(lambda: all(self.record(key)["state"] == "key_not_found" for key in KEYS))

    def test_member_that_has_left(self):
        """It does not wait for a batch that is stuck, and the batch does not send it later."""
        self.gather(3)
        first = self.reserve("a")
        eventually(lambda: any(lane.gathering for lane in list(self.client._lanes.values())))
        with mock.patch.object(BATCHES, "_BATCH_TIME", 0.01):
            self.assertFalse(self.reserve("b").result()["replayed"])
        self.on_batch = change_results(lambda results: self.runs.extend(result["key"] for result in results) or results)
        self.reserve("c").result()
        first.result()
        self.assertEqual(self.runs, ["a", "c"])

    def test_members_end_before_their_leader(self):
        self.gather(2)
        send, second = BATCHES._Batch.send, Future()

        def send_and_pause(batch):
            send(batch)
            batch.running.release()
            second.result().result()
            batch.running.acquire()

        with mock.patch.object(BATCHES._Batch, "send", send_and_pause):
            first = self.reserve("a")
            eventually(lambda: any(lane.gathering for lane in list(self.client._lanes.values())))
            second.set_result(self.reserve("b"))
            self.assertFalse(first.result()["replayed"])

    def test_always_alone(self):
        self.gather(2)
        first = self.reserve("a")
        eventually(lambda: any(lane.gathering for lane in list(self.client._lanes.values())))
        answer = {"order": ["1"], "answer": {"token": 1, "status": "unpaid"}}
        self.reserve("a", account="other").result()
        self.reserve("enum", scope=enum.Enum("Scope", {"A": "a"}, type=str).A).result()
        self.reserve("brief", lease=1).result()
        self.assertEqual(self.reserve("mistake", tenant="x").exception().code, "invalid_request")
        self.reserve("hurried", timeout=1.9).exception()
        self.reserve("answer", wait=0.01, pays=answer).exception()
        token = self.other.reserve("large", scope=self.scope)["token"]
        self.client.renew("large", token, scope=self.scope)
        self.client.complete("large", token, {"status": 200, "body": "x" * (16 << 10)}, scope=self.scope)
        self.assertFalse(first.done())
        self.assertNotIn("batch", self.sent)
        self.reserve("b").result()

    def test_fork(self):
        """The child does not join the batch that its parent is gathering."""
        self.gather(2)
        self.reserve("a")
        eventually(lambda: any(lane.gathering for lane in list(self.client._lanes.values())))
        if not (pid := os.fork()):
            member = BATCHES._Member(self.client, "c", "reserve", {}, "")
            os._exit(0 if getattr(member.join(), "leader", None) is member else 1)
        self.reserve("b").result()
        self.assertEqual(os.waitpid(pid, 0)[1], 0)


class EventLoop(Case, unittest.IsolatedAsyncioTestCase):
    def start(self, keys=KEYS, **options):
        """Sends a request for each key to FastAPI. The result of each task is its status and its body."""
        from fastapi import FastAPI
        app = FastAPI()

        @app.post("/charge")
        async def charge():
            self.runs.append(onced.current_operation().key)
            return onced.current_operation().key

        async def request(key):
            send = mock.AsyncMock()
            scope = {"type": "http", "method": "POST", "path": "/charge", "query_string": b"",
                     "headers": [(b"idempotency-key", key.encode())]}
            await middleware(scope, mock.AsyncMock(return_value={"type": "http.request"}), send)
            start, body = (call.args[0] for call in send.call_args_list)
            return start["status"], json.loads(body["body"])

        middleware = self.middleware = onced.ASGIMiddleware(app, ["POST /charge"], client=self.client, scope=self.scope,
                                                            **{"account": "shared", **options})
        return [asyncio.ensure_future(request(key)) for key in keys]

    async def asyncSetUp(self):
        require("fastapi")
        asyncio.get_running_loop().set_debug(False)

    async def check_once(self, requests):
        self.assertEqual(await asyncio.gather(*requests), [(200, key) for key in KEYS])
        self.assertCountEqual(self.runs, KEYS)

    async def test_requests_and_replays(self):
        self.gather(3, 3, 3)
        for _ in range(2):
            await self.check_once(self.start(wait=30, account=lambda request: request.header("Idempotency-Key")))
        self.assertEqual([call for call in self.sent if "renew" not in call], ["batch"] * 3)
        self.assertEqual(self.record("b", account="b")["response"]["body"], '"b"')

    async def test_lost_batches(self):
        self.gather(3, 3)
        self.on_batch = lose
        with mock.patch.object(BATCHES, "_ALONE_TIME", 0):
            await self.check_once(self.start())
        self.assertEqual(self.sent.count("batch"), 2)
        self.assertEqual([self.record(key)["state"] for key in KEYS], ["completed"] * 3)

    async def test_waiting_request(self):
        token = self.other.reserve("a", onced.fingerprint("POST", "/charge", "", [], b""), scope=self.scope, lease=600)["token"]
        self.gather(3)
        requests = self.start(wait=60)
        await asyncio.wait(requests[1:])
        self.assertFalse(requests[0].done())
        self.other.release("a", token, scope=self.scope)
        await self.check_once(requests)

    async def test_blocked_loop(self):
        """The leases are renewed even if the loop has not seen the reservations yet."""
        self.gather(3)
        arrival, requests = self.hold("on_batch"), self.start(lease=12)
        await asyncio.to_thread(eventually, lambda: self.sent)
        arrival.set()
        eventually(lambda: all(f"{key}/renew" in self.sent for key in KEYS))
        await self.check_once(requests)

    async def test_old_reservation(self):
        """Its age counts from the batch, so that a late one is renewed before its handler starts."""
        self.gather(3)
        arrival, requests = self.hold("on_batch"), self.start(lease=600)
        await asyncio.to_thread(eventually, lambda: self.sent)
        now = time.monotonic
        with mock.patch.object(time, "monotonic", lambda: now() + 2):
            arrival.set()
            await self.check_once(requests)
        self.assertIn("a/renew", self.sent)

    async def test_never_recent_enough(self):
        """Each renewal is too old when it returns, or when the loop sees it. The request ends, and frees its key."""
        now, renew, jumps = time.monotonic, self.client.renew, []
        is_fresh = onced.Operation.is_fresh
        self.client.renew = lambda *args, **options: renew(*args, **options) if len(jumps) < 20 else self.fail("no end")
        for key, in_loop in ("a", False), ("b", True):
            def check_late(operation, in_loop=in_loop):
                if in_loop == (threading.current_thread() is threading.main_thread()):
                    jumps.append(4)
                return is_fresh(operation)

            with mock.patch.object(time, "monotonic", lambda: now() + sum(jumps)), \
                    mock.patch.object(onced.Operation, "is_fresh", check_late):
                status, problem = await self.start([key], lease=600)[0]
                self.assertEqual((status, problem["retry"]), (503, "same_key"))
                eventually(lambda key=key: self.record(key)["state"] == "key_not_found")
        self.assertEqual(self.runs, [])

    async def test_old_reservations_take_turns(self):
        """A request that is canceled frees its key, whether it is its turn or not."""
        stale, seen = onced._stale if MODULES else onced, []
        in_thread, confirming, proceed = stale._in_thread, [], threading.Event()

        def is_fresh(operation):
            return threading.current_thread() is not threading.main_thread() or seen.append(operation)

        def run(function, *args, **options):
            if function.__name__ != "confirm":
                return in_thread(function, *args, **options)
            confirming.append(args)
            return in_thread(lambda: proceed.wait(TIMEOUT) and function(*args), **options)

        with mock.patch.multiple(stale, _MAX_CONFIRMING=2, _in_thread=run), mock.patch.object(onced.Operation, "is_fresh", is_fresh):
            requests = self.start()
            await asyncio.to_thread(eventually, lambda: len(seen) == 3)
            turns = len(confirming)
            for task in self.middleware.running:
                task.cancel()
            await asyncio.wait(requests)
        proceed.set()
        self.assertEqual(turns, 2)
        eventually(lambda: all(self.record(key)["state"] == "key_not_found" for key in KEYS))

    async def test_canceled(self):
        self.gather(3)
        arrival, requests = self.hold("on_batch"), self.start()
        await asyncio.to_thread(eventually, lambda: all(self.record(key)["state"] == "in_progress" for key in KEYS))
        for task in self.middleware.running:
            task.cancel()
        await asyncio.wait(requests)
        arrival.set()
        eventually(lambda: all(self.record(key)["state"] == "key_not_found" for key in KEYS))
        self.assertEqual(self.runs, [])

    async def test_account_stays_off_the_loop(self):
        """Its function and its text can both query a database."""
        threads = set()

        class User:
            def __init__(self, _request):
                threads.add(threading.current_thread())

            def __str__(self):
                threads.add(threading.current_thread())
                return "ann"

        await self.check_once(self.start(account=User))
        self.assertNotIn(threading.current_thread(), threads)
