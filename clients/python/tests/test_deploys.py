"""Tests named operations in real servers that shut down, freeze, or supervise workers."""

import os
import signal
import socket
import sys
import tempfile
import unittest
from pathlib import Path
from unittest import mock

import support
from support import TESTS, eventually, onced


class Deployments(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.node = support.Node()
        cls.addClassCleanup(cls.node.stop)
        cls.client = onced.Client(cls.node.url, log=mock.Mock())

    def start(self, name, command, **environment):
        process = support.Process([sys.executable, *command.split()], r"(?:running on|at:) http://(\S+)|started|celery@",
                                  NAME=name, ONCED_NODES=self.node.url, PYTHONPATH=str(TESTS), **environment)
        self.addCleanup(process.stop)
        return process

    def leave_unfinished(self, name):
        call = {"name": name, "account": name, "input": "1"}
        reserved = self.client.reserve("resume", account=name, steps=True, _limit=30, operation=call)
        self.client.complete("resume", reserved["token"], unknown="a test", account=name)

    def test_shutdown_waits_for_a_resume_and_for_a_call_whose_client_has_left(self):
        support.require("uvicorn", "fastapi", "django", "gunicorn", "celery")
        uvicorn = "-m uvicorn --port=0 --timeout-graceful-shutdown=0 --factory deploy_apps:"
        celery = "-m celery -A deploy_apps worker --concurrency=1 --pool="
        commands = {
            "fastapi": uvicorn + "fastapi", "fastapi_async": uvicorn + "fastapi", "django_async": uvicorn + "django",
            "gunicorn": "-m gunicorn --bind=127.0.0.1:0 --no-control-socket deploy_apps:wsgi()",
            "celery": celery + "prefork", "script": "-m deploy_apps",
        }
        for name in commands:
            self.leave_unfinished(name)
        for name, command in commands.items():
            with self.subTest(name):
                server = self.start(name, command)
                if "working" not in server.output:
                    server.expect("working")
                if server.address:
                    connection = support.open_request(server, "/")
                    server.expect("working")
                    connection.close()
                server.stop()
                for key in ["resume", "call"] if server.address else ["resume"]:
                    self.assertEqual(self.client.get(key, account=name)["state"], "completed", "".join(server.lines.queue))

    def test_frozen_process_does_not_charge_after_its_thaw(self):
        provider, charges = socket.create_server(("127.0.0.1", 0)), []
        self.addCleanup(provider.close)
        provider.settimeout(support.TIMEOUT)
        frozen = self.start("frozen", "-m deploy_apps", PROVIDER=f"127.0.0.1:{provider.getsockname()[1]}")
        self.addCleanup(frozen.send, signal.SIGCONT)
        self.assertTrue(os.WIFSTOPPED(os.waitpid(frozen.process.pid, os.WUNTRACED)[1]))
        self.addCleanup(self.client.operation("frozen", lambda operation, _: operation.step(
            "charge", charges.append, lookup=lambda _: len(charges) or onced.NOT_FOUND), timeout=2).close)
        eventually(lambda: charges)
        frozen.send(signal.SIGCONT)
        with provider.accept()[0] as connection:
            self.assertEqual((len(charges), connection.recv(100)), (1, b""))

    def test_only_workers_resume(self):
        support.require("uvicorn", "flask", "django")
        names = "uvicorn", "uvicorn_reload", "flask", "django", "pool"
        for name in names:
            self.leave_unfinished(name)
        for name in names:
            with self.subTest(name), tempfile.TemporaryDirectory() as directory:
                server = self.start(name, "-m supervised_app", READY=f"{directory}/ready")
                if name.startswith("uvicorn"):  # Its worker has imported the module under two names.
                    server.expect("Started server process")
                eventually(lambda name=name: self.client.get("resume", account=name)["state"] == "completed")
                Path(directory, "ready").touch()
                self.assertEqual(server.expect(r"the parent polls: (\w+)"), str(name == "pool"))
                server.stop()


if __name__ == "__main__":
    unittest.main()
