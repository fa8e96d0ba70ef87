"""Tests named operations in one process. Each function is written for asyncio, and also runs with a Client."""

import asyncio
import contextvars
import json
import logging
import pickle
import re
import threading
import time
import unittest
import uuid
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal
from unittest import mock

import support
from support import TIMEOUT, eventually, onced

ATTEMPT = onced._attempt if support.MODULES else onced


def setUpModule():
    global node, loop
    node, loop = support.Node(), asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()


def tearDownModule():
    loop.call_soon_threadsafe(loop.stop)
    node.stop()


def in_loop(function):
    async def run():
        result = function()
        return await result if asyncio.iscoroutine(result) else result

    return asyncio.run_coroutine_threadsafe(run(), loop).result(TIMEOUT)


def without_loop(coroutine):
    try:
        coroutine.send(None)
    except StopIteration as end:
        return end.value


class Shop:
    """A checkout whose faults are consumed one by one."""

    is_async = in_memory = False

    def setUp(self):
        self.key, self.log = uuid.uuid4().hex, mock.Mock(logging.Logger)
        self.cart, self.effects, self.faults, self.charges, self.status = {"order": self.key}, [], {}, {}, "unpaid"
        if self.in_memory:
            self.client = (onced.AsyncMemoryClient if self.is_async else onced.MemoryClient)(log=self.log)
        else:
            self.client = (onced.AsyncClient if self.is_async else onced.Client)(node.url, log=self.log)
        self.api = self.client._client if self.is_async else self.client

    def do(self, function):
        return in_loop(function) if self.is_async else function()

    def register(self, function=None, polls=False, **options):
        options = {"timeout": 30, **({} if function else {"pays": self.pays()}), **options}
        function = function or self.checkout
        run = function if self.is_async else lambda *arguments: without_loop(function(*arguments))
        self.operation = self.do(lambda: self.client.operation(self.key, run, **options))
        self.addCleanup(self.operation.close)
        if not polls:
            self.operation.close()

    def pays(self, **options):
        def lookup(order):
            self.assertEqual((order, onced.current_operation().account), (self.key, "7"))
            return "paid" if self.charges else self.status

        return onced.Pays(order=lambda cart: cart["order"], lookup=lookup, proof=True, **options)

    def call(self, key=None, cart=None):
        return self.do(lambda: self.operation(key or self.key, cart or self.cart, account=7))

    def refused(self, code, retry, call=None):
        with self.assertRaises(onced.OncedError) as raised:
            (call or self.call)()
        self.assertEqual((raised.exception.code, raised.exception.retry), (code, retry), repr(raised.exception.__cause__))
        return raised.exception

    def pending(self):
        return self.refused("operation_pending", "same_key")

    def stops_at(self, name, passes_on=True):
        with mock.patch.object(self.api, "_post_as_holder", wraps=self.api._post_as_holder) as post:
            self.refused("operation_pending", "same_key" if passes_on else "stop")
        self.assertEqual(any(call.args[3].get("stop") for call in post.call_args_list), passes_on)
        self.assertEqual(self.record()["operation"].get("stopped"), None if passes_on else "step")
        if not passes_on:
            self.refused("operation_pending", "stop")
        self.assertIn(name, self.record()["unknown_reason"])

    def record(self):
        return self.api.get(self.key, account=7)

    def await_resume(self):
        if self.in_memory:
            self.do(self.client.resume)
        eventually(lambda: self.record()["state"] == "completed")

    def fault(self, point):
        if point in self.faults:
            raise self.faults.pop(point)

    async def step(self, operation, name, function=None, **options):
        def effect(step):
            self.fault(f"before {name}")
            self.effects.append(name)
            if options.get("pays"):
                self.charges[step.key] = name
            self.fault(f"in {name}")
            return name

        take = operation.astep if self.is_async else operation.step
        result = take(name, function or effect, **options)
        result = await result if self.is_async else result
        self.fault(f"after {name}")
        return result

    async def checkout(self, operation, cart):
        self.fault("start")
        await self.step(operation, "stock")
        try:
            await self.step(operation, "charge", pays=True, lookup=lambda asked: self.charges.get(asked.key, onced.NOT_FOUND))
        except onced.OncedError as error:
            if error.code == "payment_canceled":
                await self.step(operation, "free", lookup=lambda _: "free")
            raise
        await self.step(operation, "ship", on_lapse="retry")
        return [cart.pop("order"), operation.account]


class Rules(Shop):
    """What holds for every client."""

    def test_replay_and_conflict(self):
        self.register()
        self.assertEqual([self.call(), self.call()], [[self.key, "7"]] * 2)
        self.refused("idempotency_conflict", "fix", lambda: self.call(cart={**self.cart, "note": "é\n\0\x7f"}))
        self.assertEqual(self.effects, ["stock", "charge", "ship"])
        self.log.error.assert_not_called()

    def test_resume_finds_the_charge(self):
        self.faults["in charge"] = cause = OSError("card 4242")
        self.register(polls=True)
        error = self.pending()
        self.assertIs(error.__cause__, cause)
        self.assertNotIn("4242", str(error))
        self.await_resume()
        self.assertEqual((self.call(), self.effects), ([self.key, "7"], ["stock", "charge", "ship"]))
        self.refused("guard_already_done", "stop", lambda: self.call("new" + self.key))

    def test_retry_pays_once_the_order_is_known(self):
        self.faults["after stock"] = onced.NotExecuted()
        self.register()
        self.pending()
        self.status = "pending"
        self.pending()
        self.status = "unpaid"
        self.call()
        self.assertEqual(self.effects, ["stock", "charge", "ship"])

    def test_error_before_the_first_step(self):
        self.faults["start"] = KeyError("item")
        self.register()
        self.assertRaises(KeyError, self.call)
        self.refused("key_not_found", "fix", self.record)
        for point in "after stock", "start":
            self.faults[point] = KeyError("item")
            self.pending()

    def test_paid_in_another_way(self):
        self.faults["after stock"] = OSError()
        self.register()
        self.pending()
        self.status, self.faults["in free"] = "paid", OSError()
        self.pending()
        first, replay = (self.refused("payment_canceled", "stop") for _ in range(2))
        self.assertEqual((first.detail, self.effects), (replay.detail, ["stock", "free"]))

    def test_new_key_replaces_the_payment(self):
        self.faults["before charge"] = onced.NotExecuted("429")
        self.register(wait=0)
        self.pending()
        self.refused("guard_in_progress", "same_key", lambda: self.call("new" + self.key))
        self.refused("payment_canceled", "stop")
        self.call("new" + self.key)
        self.assertEqual(self.effects, ["stock", "free", "stock", "charge", "ship"])

    def test_canceled_payment_of_another_call(self):
        self.faults["after charge"] = onced.OncedError("payment_canceled", "of a nested call")
        self.register()
        self.pending()

    def test_pending_nested_call(self):
        self.faults["start"] = onced.OncedError("operation_pending", "of a nested call")
        self.register(polls=True)
        self.pending()
        self.await_resume()

    def test_step_inside_a_step(self):
        self.register(lambda operation, _: self.step(
            operation, "a", lambda _: (operation.astep if self.is_async else operation.step)("b", self.effects.append)))
        self.assertIn("'b' is inside another step", str(self.refused("operation_pending", "stop").__cause__))
        self.assertEqual(self.effects, [])

    def test_no_reason_quotes_an_error(self):
        self.faults = {point: OSError("card 4242") for point in ("after stock", "in charge", "in ship")}
        self.register()
        with mock.patch.object(self.api, "_call", wraps=self.api._call) as sent:
            while self.faults:
                self.pending()
        self.assertIn("OSError", str(sent.mock_calls))
        self.assertNotIn("card 4242", str(sent.mock_calls))

    def test_refused_step_beside_a_branch(self):
        def refuse(_):
            self.fault("a")
            self.effects.append("a")

        async def function(operation, _):
            async def first():
                await self.step(operation, "b", lambda _: began.set() or (asyncio if self.is_async else time).sleep(1))
                await self.step(operation, "b2")

            async def second():
                await asyncio.to_thread(began.wait) if self.is_async else began.wait()
                await self.step(operation, "a", refuse)

            if not self.is_async:
                with ThreadPoolExecutor() as pool:
                    return list(pool.map(without_loop, [first(), second()]))
            return [await task for task in [asyncio.ensure_future(first()), asyncio.ensure_future(second())]]

        began, self.faults["a"] = threading.Event(), onced.NotExecuted()
        self.register(function)
        self.pending()
        self.call()
        self.assertEqual(self.effects, ["b2", "a"])

    def test_skipped_step(self):
        for deployed in lambda operation, _: self.step(operation, "payment"), lambda operation, _: self.step(operation, "stock"):
            self.setUp()
            self.faults["after charge"] = OSError()
            self.register()
            self.pending()
            self.register(deployed, timeout=1, pays=self.pays())
            self.stops_at("but the function has skipped it")
            self.assertEqual(self.effects, ["stock", "charge"])

    def test_stops(self):
        async def sellers(operation, _):
            for number in range(100):
                await self.step(operation, f"seller {number}")

        async def pays_twice(operation, _):
            await self.step(operation, "card", pays=True)
            await self.step(operation, "voucher", pays=True)

        async def continues(operation, _):
            try:
                await self.step(operation, "refused", mock.Mock(side_effect=onced.NotExecuted))
            finally:
                await self.step(operation, "undo")

        async def loses_result(operation, _):
            await self.step(operation, "odd", lambda _: object())
            raise OSError

        for name, tries, function in [
            ("seller 64", 0, sellers), ("voucher", 0, pays_twice), ("refused", 1, continues), ("odd", 1, loses_result),
            ("blind", 0, lambda operation, _: self.step(operation, "blind", mock.Mock(side_effect=OSError))),
        ]:
            with self.subTest(name):
                self.setUp()
                self.register(function, pays=self.pays())
                for _ in range(tries):
                    self.pending()
                self.stops_at(name, passes_on=name != "blind")

    def test_large_result_of_a_step_with_retry(self):
        async def function(operation, _):
            return len(await self.step(operation, "pdf", lambda _: "x" * 1_200_000, on_lapse="retry"))

        self.faults["after pdf"] = OSError()
        self.register(function)
        self.pending()
        self.assertEqual(self.call(), 1_200_000)

    def test_result_that_cannot_be_stored(self):
        support.require("starlette")
        from starlette.responses import JSONResponse

        async def function(operation, _):
            return JSONResponse(await self.step(operation, "charge"))

        self.register(function)
        for cause in "JSONResponse", "response of a framework":
            self.assertIn(cause, self.refused("response_not_kept", "stop").detail)
        self.assertEqual(self.effects, ["charge"])

    def test_guard_and_decline(self):
        self.register(lambda operation, cart: self.step(operation, cart["card"], declined=lambda card: card == "bad"),
                      labels=lambda cart: {"order": cart["order"]}, once_per=onced.Guard("order", name="payment"),
                      declined=lambda card: card == "bad")
        for card in "bad", "good":
            self.call(card + self.key, {**self.cart, "card": card})
        self.refused("guard_already_done", "stop")

    def test_mistakes_with_the_payment(self):
        self.register(lambda operation, _: self.step(operation, "charge", pays=True))
        self.assertRaisesRegex(ValueError, "its operation does not", self.call)
        self.register(lambda operation, _: self.step(operation, "charge", pays=True, on_lapse="retry"), pays=self.pays())
        self.assertRaisesRegex(ValueError, "without proof", self.call)
        self.register(lambda operation, _: self.step(operation, "charge"), pays=self.pays())
        self.call()
        self.assertIn("pass pays=True", self.log.error.call_args.args[0])


class RulesWithNode(Rules):
    def test_reserve_is_repeated_after_its_attempt_has_ended(self):
        def repeat(key, *arguments, **options):
            self.api.release(key, reserve(key, *arguments, **options, owner="o")["token"], account=7)
            return reserve(key, *arguments, **options, owner="o")

        self.register()
        reserve = self.api.reserve
        with mock.patch.object(self.api, "reserve", repeat):
            self.refused("unavailable", "same_key")
            self.refused("unavailable", "same_key", lambda: self.api.once(self.key + "-once", self.fail, account=7))
        self.call()
        self.assertEqual(self.effects, ["stock", "charge", "ship"])

    def failing(self, action):
        """Makes one call of the API fail for the operation, but not for its steps."""
        def call(method, path, *arguments, send=self.api._call, **options):
            if path.endswith(action):
                raise onced.OncedError("unavailable", "the cluster is down")
            return send(method, path, *arguments, **options)

        return mock.patch.object(self.api, "_call", call)

    def test_outage(self):
        for action, faults in ("/complete", {}), ("/release", {"start": OSError()}):
            self.setUp()
            self.faults = faults
            self.register(polls=True)
            with self.failing(action), mock.patch.object(ATTEMPT, "CALL_TIMEOUT", 1):
                self.pending()
            self.await_resume()
            self.assertEqual(self.effects, ["stock", "charge", "ship"])

    def test_call_is_too_old(self):
        self.faults["after stock"] = OSError()
        self.register(polls=True, pays=self.pays(within="1ms"))
        self.pending()
        self.await_resume()
        self.refused("payment_canceled", "stop")

    def test_timeout_limits_each_step(self):
        async def function(operation, _):
            await self.step(operation, "slow", lambda _: (asyncio if self.is_async else time).sleep(2.1), timeout=30)
            return await self.step(operation, "next", lambda step: [step.signal.is_set(), operation.signal.is_set()])

        self.register(function, timeout=2)
        self.assertEqual(self.call(), [False, False])

    def test_hung_resume_frees_its_slot(self):
        request, ends = contextvars.ContextVar("request"), threading.Event()
        self.addCleanup(ends.set)

        async def function(operation, _):
            await self.step(operation, "stock")
            if operation.attempt == 2:
                await asyncio.Event().wait() if self.is_async else ends.wait()
            return request.get("none")

        self.faults["after stock"] = OSError()
        request.set("first")
        self.register(function, polls=True, timeout=1)
        self.operation._named.slots = 1
        self.pending()
        self.await_resume()
        self.assertEqual(self.call(), "none")


class InMemory(Rules, unittest.TestCase):
    in_memory = True

    def test_bad_calls(self):
        self.register()
        cycle = []
        cycle.append(cycle)
        for key, cart, account, status, cause in [
            ("k", {}, None, 401, "no account"), ("k", {}, "", 401, "no account"), (None, {}, 7, 400, "no idempotency key"),
            ("k", {}, " ", 401, "no account"), ("k", {}, "None", 401, "no account"),
            ("undefined", self.cart, 7, 400, "placeholder"), ("k", {"order": None}, 7, 400, "the order is missing"),
            ("k", {"a": [Decimal(1)]}, 7, 400, "input['a'][0] has the type Decimal"), ("k", {1}, 7, 400, "set"),
            ("k", {1: 2}, 7, 400, "key of type int"), ("k", float("nan"), 7, 400, "nan"), ("k", cycle, 7, 400, "itself"),
            ("k", "\ud800", 7, 400, "Unicode"), ("k", "é" * 32768, 7, 413, "65538 bytes"),
        ]:
            with self.subTest(cause), mock.patch.object(self.api, "_call", side_effect=AssertionError):
                with self.assertRaises(onced.OncedError) as raised:
                    self.operation(key, cart, account=account)
                body, actual, _ = onced.error_response(raised.exception)
                self.assertEqual(actual, status)
                self.assertIn(cause, json.loads(body)["detail"])

    def test_bad_registrations(self):
        self.register(polls=True)
        self.addCleanup(self.client.lookup(self.key, print).close)
        for cause, options in [
            ("another operation", {}), ("requires timeout", {"timeout": None}), ("no option lookup", {"lookup": print}),
            ("lease is -1", {"lease": -1}), ("labels is", {"labels": {}}), ("requires a name", {"once_per": "order"}),
            ("requires labels", {"once_per": onced.Guard("order", name="payment")}),
            ("function of the input", {"pays": onced.Pays("order", print)}), ("the name of the operation", {"name": ""}),
            ("use AsyncClient", {"function": self.checkout}),
        ]:
            with self.subTest(cause), self.assertRaisesRegex((TypeError, ValueError), cause):
                self.client.operation(**{"name": self.key, "function": print, "timeout": 1, **options})
        self.assertRaisesRegex(RuntimeError, "lifespan", onced.AsyncClient(node.url).operation, "n", self.checkout, timeout=1)
        self.assertRaisesRegex(ValueError, "within", self.client.once, "k", print, timeout=1, pays=onced.Pays(7, print, within=1))

    def test_errors(self):
        error = onced.OncedError("operation_pending", "stored", retry="stop", record={"owner": "private"})
        self.assertEqual(vars(pickle.loads(pickle.dumps(error))), vars(error))
        self.assertNotIn(b"private", onced.error_response(error)[0])
        self.assertRaises(KeyError, onced.error_response, KeyError())
        for code in "unavailable", "unauthenticated":
            error = onced.OncedError(code, "private")
            error.final = True
            with self.assertLogs("onced"):
                body, status, _ = onced.error_response(error)
            self.assertEqual((status, re.search(b"private|nothing was", body)), (503, None))

    def test_resume_fails_before_its_first_step(self):
        self.faults["start"] = SystemExit()
        self.register(polls=True)
        self.assertRaises(SystemExit, self.call)
        self.faults["start"] = KeyError()
        self.client.resume()
        self.assertEqual(self.effects, [])
        self.client.resume()
        self.assertNotEqual(self.effects, [])

    def test_readme(self):
        support.require("flask")
        example, psp, mail = {}, mock.Mock(), mock.Mock()
        exec(re.findall("(?s)```python\n(.*?)```", (support.TESTS.parent / "README.md").read_text(encoding="utf-8"))[3], example)
        psp.status.return_value, psp.charge.return_value, mail.send.side_effect = "unpaid", "ch_1", [OSError(), None]
        shop = example["create_checkout"](self.client, psp, mail).test_client()
        request = {"json": self.cart, "headers": {"Idempotency-Key": "k"}, "environ_base": {"REMOTE_USER": "7"}}
        first = shop.post("/checkout", **request)
        self.assertEqual((first.status_code, first.json["code"], first.headers["Onced-Outcome"]), (409, "operation_pending", "unknown"))
        self.client.resume()
        self.assertEqual((mail.send.call_count, shop.post("/checkout", **request).json), (2, {"charge": "ch_1"}))


class AsyncInMemory(Rules, unittest.TestCase):
    in_memory = is_async = True


class Synchronous(RulesWithNode, unittest.TestCase):
    def test_slow_step_stores_its_late_result(self):
        def charge(_):
            self.effects.append("charge")
            return eventually(lambda: self.record()["state"] == "unknown")

        async def function(operation, _):
            return [operation.step("charge", charge), operation.step("ship", lambda _: operation.attempt)]

        self.register(function, timeout=1)
        eventually(lambda: self.pending() and self.effects)
        self.register(function)
        self.assertGreater(self.call()[1], 1)
        self.assertEqual(self.effects, ["charge"])

    def test_exit(self):
        self.faults["start"] = SystemExit()
        self.register()
        self.assertRaises(SystemExit, self.call)
        self.assertEqual(self.record()["unknown_reason"], "the process ended before the operation")
        self.faults["start"] = KeyError()
        self.register(polls=True)
        eventually(lambda: self.log.error.called)
        eventually(lambda: self.record()["state"] == "completed")  # No caller has got that error, so the call stays.

    def test_older_node(self):
        self.register()
        with mock.patch.object(self.api, "_call", side_effect=onced.OncedError("invalid_request", 'the field "operation" is unknown')):
            self.assertIn("upgrade all nodes", self.refused("unavailable", "same_key").detail)

    def test_steps_without_a_name(self):
        def once(key, *names, **options):
            return self.client.once(key + self.key, lambda operation: [
                len(without_loop(self.step(operation, name, **options))) for name in names], steps=True)

        for key, names, warnings in ("reordered", ["new", "charge"], []), ("renamed", ["payment"], [("charge",)]):
            self.faults["after charge"] = OSError()
            self.assertRaises(OSError, once, key, "charge")
            once(key, *names)
            self.assertEqual([call.args[1:] for call in self.log.warning.call_args_list], warnings)
        self.refused("outcome_unknown", "stop", lambda: once("many", *map(str, range(100))))
        self.assertRaisesRegex(ValueError, "requires a named operation", once, "pays", "charge", pays=True)
        self.faults["after pdf"], large = OSError(), {"function": lambda _: "x" * 1_200_000, "on_lapse": "retry"}
        self.assertRaises(OSError, once, "large", "pdf", **large)
        self.assertEqual(once("large", "pdf", **large), [1_200_000])


class Asynchronous(RulesWithNode, unittest.TestCase):
    is_async = True

    def test_caller_leaves(self):
        async def function(operation, cart):
            caller.cancel()
            return await self.checkout(operation, cart)

        async def leave():
            nonlocal caller
            caller = asyncio.ensure_future(self.operation(self.key, self.cart, account=7))
            await asyncio.wait([caller])

        caller = None
        self.register(function, pays=self.pays())
        in_loop(leave)
        self.await_resume()
        self.assertEqual((caller.cancelled(), self.record()["attempt"]), (True, 1))

    def test_caller_leaves_during_the_reserve(self):
        asked, left = threading.Event(), threading.Event()
        self.register(polls=True, pays=onced.Pays(lambda _: self.key, lambda _: asked.set() or left.wait(TIMEOUT) and "unpaid"))
        caller = in_loop(lambda: asyncio.ensure_future(self.operation(self.key, self.cart, account=7)))
        asked.wait(TIMEOUT)
        in_loop(caller.cancel)
        eventually(caller.done)
        left.set()
        eventually(lambda: self.effects == ["stock", "charge", "ship"])
        self.await_resume()

    def test_slow_provider(self):
        self.register(lambda operation, _: operation.astep("charge", lambda _: asyncio.Event().wait(), lookup=lambda _: "found"),
                      polls=True, timeout=1)
        self.pending()
        self.await_resume()
        self.assertEqual(self.call(), "found")

    def test_parallel_branch_arrives_late(self):
        """The other branch has a new step, or its payment is canceled."""
        async def function(operation, _):
            async def late():
                await asyncio.to_thread(eventually, lambda: operation.waiting)
                await self.step(operation, "stock")

            if operation.attempt == 1:
                await self.step(operation, "stock")
                await self.step(operation, "charge", pays=True)
            await asyncio.gather(self.step(operation, "charge", pays=True), late())

        for point in "after stock", "before charge":
            self.setUp()
            self.faults[point] = onced.NotExecuted()
            self.register(function, pays=self.pays())
            self.pending()
            self.status = "paid"
            self.refused("payment_canceled", "stop")

    def test_error_during_parallel_reserves(self):
        """A step that is released before another one is reserved could never run."""
        attempts, released = [], threading.Event()

        def call(method, path, fields, *arguments, send=self.api._call, **options):
            if "step" in fields:
                eventually(lambda: attempts[0].stopped)
                released.wait(0.5 if fields["step"]["name"] == "b" else 0)
            result = send(method, path, fields, *arguments, **options)
            if "/release" in path:
                released.set()
            return result

        async def function(operation, _):
            async def fail():
                await asyncio.to_thread(eventually, lambda: len(operation.limits) == 2)
                self.fault("branch")

            attempts.append(operation)
            return await asyncio.gather(self.step(operation, "a"), self.step(operation, "b"), fail())

        self.faults["branch"] = OSError()
        self.register(function)
        with mock.patch.object(self.api, "_call", call):
            self.pending()
        self.assertEqual(self.call(), ["a", "b", None])


if __name__ == "__main__":
    unittest.main()
