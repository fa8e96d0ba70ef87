"""Tests how registrations are closed and reloaded, and which of them poll."""

import asyncio
import gc
import importlib
import os
import runpy
import signal
import subprocess
import sys
import tempfile
import threading
import time
import unittest
import warnings
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest import mock

import support
from support import TIMEOUT, eventually, onced, patch_in_thread

POLLING = onced._polling if support.MODULES else onced
HELPER = "def register(client, value): return client.operation('shop', lambda *_: value, timeout=30)"


def setUpModule():
    global node
    node = support.Node()
    unittest.addModuleCleanup(node.stop)


class Case(unittest.TestCase):
    def setUp(self):
        self.log, self.began, self.ends = mock.Mock(), threading.Event(), threading.Event()
        self.client, self.pool = onced.Client(node.url, log=self.log), self.enterContext(ThreadPoolExecutor())
        self.addCleanup(self.ends.set)
        pollers = self.enterContext(mock.patch.object(POLLING, "_pollers", []))
        self.addCleanup(lambda: [poller.close() for poller in list(pollers)])

    def hold(self, *_):
        self.began.set()
        self.ends.wait(TIMEOUT)
        return "unpaid"

    def call(self, operation):
        return operation(onced.new_key(), 1, account=7)

    def start(self, operation):
        call = self.pool.submit(self.call, operation)
        self.assertTrue(self.began.wait(TIMEOUT))
        return call

    def seconds_to_close(self, operation):
        """Closes an operation in virtual time, which passes only while this thread sleeps."""
        now = 0

        def sleep(seconds):
            nonlocal now
            now += seconds
            self.assertLess(now, 1000, "close does not give up")

        with patch_in_thread(time, "monotonic", lambda: now), patch_in_thread(time, "sleep", sleep):
            operation.close()
        return round(now)


class Closing(Case):
    def test_limit_is_that_of_a_longer_step(self):
        checkout = self.client.operation("shop", lambda operation, _: operation.step("a", self.hold, timeout=100), timeout=20)
        self.start(checkout)
        self.assertEqual(self.seconds_to_close(self.client.operation("other", print, timeout=1)), 0)
        self.assertEqual(self.seconds_to_close(checkout), 130)
        self.assertIn("still running", self.log.warning.call_args.args[0])

    def test_waits_for_a_reserve(self):
        checkout = self.client.operation("shop", lambda *_: 1, timeout=20, pays=onced.Pays(str, self.hold))
        self.start(checkout)
        self.assertEqual(self.seconds_to_close(checkout), 50)

    def test_waits_for_a_step_that_has_outlasted_its_attempt(self):
        def step(_):
            onced.current_operation().interrupt(TimeoutError())
            self.hold()

        checkout = self.client.operation("late", lambda operation, _: operation.step("a", step), timeout=20)
        self.start(checkout)
        self.assertEqual(self.seconds_to_close(checkout), 50)

    def test_does_not_wait_for_a_refused_call(self):
        checkout = self.client.operation("shop", lambda *_: 1, timeout=20)
        checkout("refused", 1, account=7)
        error = self.pool.submit(checkout, "refused", 2, account=7).exception()  # Its traceback keeps the attempt.
        self.assertEqual((error.code, self.seconds_to_close(checkout)), ("idempotency_conflict", 0))

    def test_does_not_wait_for_itself(self):
        """One call closes the operation in its function, and another one in a signal handler."""
        def function(*_):
            both.wait()
            signal.raise_signal(signal.SIGUSR1) if threading.current_thread() is threading.main_thread() else checkout.close()
            return 1

        both, checkout = threading.Barrier(2, timeout=TIMEOUT), self.client.operation("shop", function, timeout=10)
        self.addCleanup(signal.signal, signal.SIGUSR1, signal.signal(signal.SIGUSR1, lambda *_: checkout.close()))
        other = self.pool.submit(self.call, checkout)
        self.assertEqual((self.call(checkout), other.result()), (1, 1))

    def test_asynchronous_close_waits_only_if_it_is_awaited(self):
        async def function(*_):
            await checkout.close()
            await asyncio.to_thread(self.hold)

        async def main():
            nonlocal checkout
            checkout = onced.AsyncClient(node.url).operation("shop", function, timeout=10)
            caller = asyncio.ensure_future(checkout("left", 1, account=7))
            await asyncio.to_thread(self.began.wait, TIMEOUT)
            caller.cancel()
            with warnings.catch_warnings(record=True) as caught:
                checkout.close()
                gc.collect()
            self.assertNotIn(RuntimeWarning, [warning.category for warning in caught])
            self.client.operation("shop", print, timeout=1)
            asyncio.get_running_loop().call_soon(self.ends.set)
            await checkout.close()
            self.assertEqual(self.client.get("left", account=7)["state"], "completed")

        checkout = None
        asyncio.run(main())


class Resumes(Case):
    def test_false_calls_without_polling(self):
        worker = self.client.operation("shop", function := lambda *_: 1, timeout=30)
        caller = onced.AsyncClient(node.url).operation("shop", function, timeout=30, resumes=False)
        self.assertEqual(asyncio.run(self.call(caller)), 1)
        self.assertEqual((bool(worker._named.turn), caller._named.turn), (True, None))
        self.assertRaisesRegex(ValueError, "resumes is 'false'", self.client.operation, "a", print, timeout=1, resumes="false")

    def test_memory_obeys_the_option(self):
        client, send = onced.MemoryClient(log=self.log), mock.Mock(side_effect=OSError)
        caller = client.operation("shop", lambda run, _: run.step("mail", send, on_lapse="retry"), timeout=30, resumes=False)
        self.assertRaisesRegex(onced.OncedError, "operation_pending", self.call, caller)
        client.resume()
        self.assertEqual(send.call_count, 1)

    def test_freeze_before_the_function_of_a_step_counts(self):
        def function(operation, _):
            def begin_step(*arguments, begin=operation.begin_step):
                step = begin(*arguments)
                step.deadline -= 60  # as after a freeze of a minute
                return step

            operation.begin_step = begin_step
            return operation.step("charge", lambda step: step.signal.is_set())

        self.assertTrue(self.call(self.client.operation("shop", function, timeout=30)))

    def test_true_polls_in_a_supervisor(self):
        with mock.patch.multiple(POLLING, _may_be_supervisor=lambda _: True, _FIRST_POLL=0), \
                mock.patch.object(self.client, "_call", return_value={"poll_after": 1}) as call:
            self.client.operation("shop", print, timeout=1, resumes=True)
            eventually(lambda: call.called)

    def test_serverless_platform_requires_a_choice(self):
        with mock.patch.dict(os.environ, {"VERCEL": "1"}, clear=True):
            with self.assertRaisesRegex(ValueError, "VERCEL is set.*resumes=False.*resumes=True"):
                self.client.operation("shop", print, timeout=1)
            for resumes in True, False:  # The name is still free for another function.
                self.assertEqual(self.call(self.client.operation("shop", lambda *_: 1, timeout=30, resumes=resumes)), 1)
            onced.MemoryClient().operation("shop", print, timeout=1)


class Reloads(Case):
    def setUp(self):
        super().setUp()
        self.directory = self.enterContext(tempfile.TemporaryDirectory())
        self.enterContext(mock.patch.multiple(sys, path=[self.directory, *sys.path], dont_write_bytecode=True))
        self.addCleanup(lambda: [sys.modules.pop(path.stem, None) for path in Path(self.directory).iterdir()])
        self.load(HELPER, "shared")

    def write(self, text, name="shop"):
        path = Path(self.directory, f"{name}.py")
        path.write_text(f"import onced, shared\nclient = onced.Client({node.url!r})\n{text}\n")
        importlib.invalidate_caches()
        return str(path)

    def load(self, text, name="shop"):
        self.write(text, name)
        return importlib.reload(sys.modules[name]) if name in sys.modules else importlib.import_module(name)

    def test_old_handle_runs_the_new_function(self):
        first = self.load("checkout = shared.register(client, 'first')").checkout
        ways = self.load, lambda text: (sys.modules.pop("shop"), self.load(text)), lambda text: runpy.run_path(self.write(text))
        for text in "shared.register(client, %d)", "client.operation('shop', lambda *_: %d, timeout=30)":
            for number, run in enumerate(ways):
                run("\n" * number + text % number)
                self.assertEqual((self.call(first), len(POLLING._pollers)), (number, 1))
        first.close()
        self.assertEqual(POLLING._pollers, [])

    def test_function_of_a_reloaded_module(self):
        first = self.load(HELPER).register(self.client, 1)
        self.load(HELPER).register(self.client, 2)
        self.assertEqual(self.call(first), 2)

    def test_running_attempt_keeps_the_old_function(self):
        sys.modules["shared"].hold = self.hold
        call = self.start(self.load("checkout = client.operation('shop', shared.hold, timeout=20)").checkout)
        with self.assertLogs("onced"):
            self.assertEqual(self.seconds_to_close(self.load("checkout = shared.register(client, 2)").checkout), 50)
        self.ends.set()
        self.assertEqual(call.result(), "unpaid")

    def test_lookup(self):
        memory = sys.modules["shared"].memory = onced.MemoryClient()
        _, second = (self.load(f"lookup = shared.memory.lookup('shop', lambda _: {number})").lookup for number in (1, 2))
        memory.stage_unknown("key")
        self.assertEqual(memory.once("key", print, lookup=second, timeout=1), 2)

    def test_lookup_of_a_middleware_that_is_created_later(self):
        first, second = (onced.ASGIMiddleware(print, ["POST /"], account=str, client=self.client, timeout=1, lookup_name="shop",
                                              lookup=self.load("def find(_): pass").find) for _ in range(2))
        first.pollers[0].open()  # as its lifespan does
        self.assertEqual(POLLING._pollers, second.pollers)

    def test_other_duplicates(self):
        text = "def make(value): return shared.register(client, value)\ncheckout = make(1)"
        shop = self.load(text)
        for duplicate in (lambda: self.load("shared.register(client, 2)", "other"), lambda: shop.make(2),
                          lambda: self.load("import shop; shop.make(2)", "other"), lambda: self.load(text + "; make(2)")):
            self.assertRaisesRegex(ValueError, "another operation", duplicate)
            self.assertEqual(self.call(shop.checkout), 1)
        shop.checkout.close()
        shop.make(1)
        self.assertRaisesRegex(ValueError, "another operation", shop.make, 2)

    def test_looking_for_a_supervisor_survives_a_garbage_collection(self):
        program = """
import gc, threading, test_registrations
for threshold in range(1, 30):
    gc.collect(0)
    gc.set_threshold(700)
    garbage = [threading.local()]
    garbage.append(garbage)
    del garbage
    gc.set_threshold(threshold)
    test_registrations.POLLING._may_be_supervisor(False)
assert gc.isenabled()
"""
        subprocess.run([sys.executable, "-c", program], cwd=support.TESTS, timeout=TIMEOUT, check=True)

    def test_process_that_is_importing_may_become_a_supervisor(self):
        sys.modules["shared"].check = POLLING._may_be_supervisor
        self.assertEqual(self.load("found = shared.check(True), shared.check(False)").found, (True, False))


if __name__ == "__main__":
    unittest.main()
