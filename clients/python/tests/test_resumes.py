"""Tests named operations in real servers, and in processes that fork, exit, or crash."""

import json
import os
import re
import signal
import subprocess
import sys
import tempfile
import unittest

import support
from support import TESTS, TIMEOUT, eventually, onced


class Processes(unittest.TestCase):
    def setUp(self):
        self.node, self.directory = support.Node(), tempfile.TemporaryDirectory()
        self.addCleanup(self.node.stop)
        self.addCleanup(self.directory.cleanup)
        self.client = onced.Client(self.node.url)

    def start(self, name, *arguments):
        arguments = arguments or [TESTS / "named_apps.py", f"{self.directory.name}/db"]
        process = support.Process([sys.executable, *arguments], "started|ready|Listening", NAME=name,
                                  ONCED_NODES=self.node.url, PYTHONPATH=str(TESTS))
        self.addCleanup(process.stop)
        return process

    def leave_unfinished(self, name):
        reserved = self.client.reserve(name, account=7, steps=True, _limit=30, operation={"name": name, "account": "7", "input": "1"})
        self.client.complete(name, reserved["token"], unknown="a test", account=7)

    def finisher(self, name):
        """Returns the ID of the process that has finished an operation."""
        return json.loads(eventually(lambda: self.client.get(name, account=7).get("response"))["body"])

    def test_workers_resume_without_a_call(self):
        support.require("celery", "gunicorn", "gevent")
        gunicorn = "-m gunicorn --bind=127.0.0.1:0 --no-control-socket --preload named_apps:wsgi --worker-class="
        celery = "-m celery -A named_apps worker --concurrency=1 --loglevel=info --pool="
        for command, name, forks in (gunicorn, "sync", True), (gunicorn, "gevent", True), (celery, "prefork", True), (celery, "threads", False):
            with self.subTest(name):
                self.leave_unfinished(name)
                server = self.start(name, *(command + name).split())
                self.assertEqual(self.finisher(name) != server.process.pid, forks)

    def test_programs(self):
        support.require("django")
        for name in "forks", "exits", "uses_django", "uses_django_async":
            with self.subTest(name):
                self.leave_unfinished(name)
                program = self.start(name)
                self.assertEqual(program.wait(), 0, "".join(program.lines.queue))
                self.assertEqual(self.finisher(name), program.process.pid)

    def test_input_that_kills_its_process(self):
        codes = []
        while not codes or not self.client.get("crashes", account=7)["operation"].get("stopped"):
            self.assertLess(len(codes), 20)
            codes.append(self.start("crashes").wait())
            eventually(lambda: self.client.get("crashes", account=7)["state"] == "unknown")
        self.assertEqual(codes.count(-signal.SIGKILL), 5)
        self.start("crashes").expect("waits for a person")

    def test_celery_example(self):
        support.require("celery")
        root = TESTS.resolve().parents[2]
        export, serve, call, show, output = re.findall("(?s)```[a-z]+\n(.*?)```", (root / "examples/celery/README.md").read_text())
        export += "PYTHONPATH+=:clients/python\n"  # instead of installing the package
        environment = {**os.environ, "ONCED_NODES": self.node.url, "TMPDIR": self.directory.name}

        def shell(command):
            return ["bash", "-c", f'cd "$0"; {export}exec ' + command.replace("python3", '"$1"'), root, sys.executable]

        worker = support.Process(shell(serve), "ready", **environment)
        self.addCleanup(worker.stop)
        subprocess.check_output(shell(call), env=environment, timeout=TIMEOUT)
        worker.expect("SIGKILL")
        self.assertEqual(worker.expect("succeeded.*'(.*)'"), "pending")
        eventually(lambda: self.client.get("order-42", account="alice")["state"] == "completed")
        self.assertEqual(subprocess.check_output(shell(show), env=environment, text=True), output)


if __name__ == "__main__":
    unittest.main()
