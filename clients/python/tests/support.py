"""What the tests have in common: an onced node, servers for the applications in apps.py, and HTTP requests.

To run all tests, set ONCED_BINARY to the path of an onced binary, and run this command in the root of the repository:

    python3 -m unittest discover clients/python/tests

The tests import the generated file onced.py. With ONCED_PYTHON_MODULES=1, they import the modules in src instead.
"""

import atexit
import contextlib
import http.client
import importlib.util
import json
import os
import queue
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
import unittest
import unittest.mock
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

TESTS = Path(__file__).parent
MODULES = os.environ.get("ONCED_PYTHON_MODULES") == "1"
sys.path.insert(0, str(TESTS.parent / "src" if MODULES else TESTS.parent))

import onced  # noqa: E402, F401 (tests import it from here, after the path is set)

TIMEOUT = 60  # for events that normally take less than a second


class Process:
    """A program that prints the address at which it listens."""

    def __init__(self, command, pattern, files=(), **environment):
        self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True,
                                        stderr=subprocess.STDOUT, errors="replace", env={**os.environ, **environment},
                                        pass_fds=files)
        self.lines, self.output = queue.Queue(), ""
        self.reader = threading.Thread(target=self.read, daemon=True)
        self.reader.start()
        try:
            self.address = self.expect(pattern)
        except BaseException:
            self.stop(signal.SIGKILL)
            raise

    def read(self):
        for line in self.process.stdout:
            self.lines.put(line)
        self.lines.put("")

    def expect(self, pattern):
        """Waits until the program prints a line, and returns the group in the pattern."""
        while True:
            line = self.lines.get(timeout=TIMEOUT)
            self.output += line
            match = re.search(pattern, line)
            if match:
                return match[match.re.groups]
            if not line:
                raise AssertionError(f"the program did not print {pattern!r}:\n{self.output}")

    def send(self, number=signal.SIGTERM):
        self.process.send_signal(number)

    def wait(self):
        """Waits for the end of the process, and returns its exit code."""
        code = self.process.wait(TIMEOUT)
        self.reader.join(TIMEOUT)
        if self.reader.is_alive():
            raise AssertionError(f"a child of {self.process.args} has outlived it:\n{self.output}{''.join(self.lines.queue)}")
        self.process.stdout.close()
        return code

    def stop(self, number=signal.SIGTERM):
        if self.process.poll() is None:
            self.send(number)
        try:
            return self.wait()
        except subprocess.TimeoutExpired:
            self.send(signal.SIGKILL)
            return self.wait()


class Node:
    """A cluster of one node that accepts all callers."""

    def __init__(self):
        binary = os.environ.get("ONCED_BINARY")
        if not binary:
            skip("ONCED_BINARY is not set; expected the path of an onced binary")
        self.directory = tempfile.mkdtemp(prefix="onced-")
        self.process = Process([binary, "serve", "--no-auth", "--node-id=n1", f"--data-dir={self.directory}",
                                "--http-addr=127.0.0.1:0", "--cluster-addr=127.0.0.1:0"], "msg=ready")
        self.url = re.search(r"api=(\S+)", self.process.output)[1]

    def stop(self):
        self.process.stop()
        retire_port(int(self.url.rpartition(":")[2]))
        shutil.rmtree(self.directory)


def retire_port(port):
    """Keeps a port closed. A middleware reports to its node until the process ends, and must not reach another test."""
    holder = socket.socket()
    atexit.register(holder.close)
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # The node's connections can linger.
    with contextlib.suppress(OSError):
        holder.bind(("127.0.0.1", port))


class Outage:
    """Passes calls on to a node, but refuses to store responses until the test ends the outage."""

    def __init__(self, node):
        ended = self.ended = threading.Event()

        class Handler(BaseHTTPRequestHandler):
            def log_message(self, *_):
                pass

            def do_POST(self):
                body = self.rfile.read(int(self.headers["Content-Length"]))
                if self.path.endswith("/complete") and not ended.is_set():
                    return self.send_error(503)
                connection = http.client.HTTPConnection(node.url.removeprefix("http://"), timeout=TIMEOUT)
                connection.request("POST", self.path, body, dict(self.headers))
                reply = Reply(connection.getresponse())
                connection.close()
                self.send_response(reply.status)
                self.send_header("Content-Type", reply.headers["Content-Type"])
                self.end_headers()
                self.wfile.write(reply.body)

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server.server_port}"
        threading.Thread(target=self.server.serve_forever, args=(0.01,)).start()

    def stop(self):
        self.server.shutdown()
        self.server.server_close()


def skip(reason):
    """Skips the tests, or fails them in CI."""
    raise (AssertionError if os.environ.get("ONCED_CI") == "1" else unittest.SkipTest)(reason)


def eventually(condition):
    """Waits until a function returns something true, and returns that."""
    deadline = time.monotonic() + TIMEOUT
    while not (result := condition()):
        if time.monotonic() > deadline:
            raise AssertionError("the condition did not become true")
        time.sleep(0.05)
    return result


def patch_in_thread(owner, name, replacement):
    """Replaces a function for the current thread only, because the client's threads outlive the test that started them."""
    original, thread = getattr(owner, name), threading.get_ident()

    def choose(*arguments, **options):
        return (replacement if threading.get_ident() == thread else original)(*arguments, **options)

    return unittest.mock.patch.object(owner, name, choose)


def require(*modules):
    """Skips the tests if a module is not installed."""
    for module in modules:
        if importlib.util.find_spec(module) is None:
            skip(f"{module} is not installed")


def qualified(app):
    return app if ":" in app else f"apps:{app}"


def uvicorn(app, node, *options, **environment):
    require("uvicorn")
    return Process([sys.executable, "-m", "uvicorn", "--app-dir", str(TESTS), "--port=0", *options, qualified(app)],
                   r"running on http://(\S+)", ONCED_NODES=node.url, **environment)


def gunicorn(app, node, *options, **environment):
    require("gunicorn")
    options = [f"--chdir={TESTS}", "--bind=127.0.0.1:0", "--no-control-socket", *options]
    return Process([sys.executable, "-m", "gunicorn", *options, qualified(app)],
                   r"Listening at: http://(\S+)", ONCED_NODES=node.url, **environment)


class Reply:
    def __init__(self, response):
        self.status, self.headers, self.body = response.status, response.headers, response.read()
        self.replayed = self.headers["Idempotency-Replayed"]

    def json(self):
        return json.loads(self.body)


def open_request(server, path, order=None, key=None, method="POST", headers=()):
    """Sends a request. Returns its connection."""
    connection = http.client.HTTPConnection(server.address, timeout=TIMEOUT)
    headers = {"Content-Type": "application/json", **dict(headers)}
    if key:
        headers["Idempotency-Key"] = key
    connection.request(method, path, order if isinstance(order, bytes) else json.dumps(order or {}), headers)
    return connection


def send(server, path, order=None, key=None, **options):
    connection = open_request(server, path, order, key, **options)
    try:
        return Reply(connection.getresponse())
    finally:
        connection.close()


class Gate:
    """Stops a handler whose order has the number of the gate, until the test opens the gate."""

    def __init__(self):
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.listener.settimeout(TIMEOUT)
        self.number = self.listener.getsockname()[1]
        self.handler = None

    def wait(self):
        """Waits until a handler has arrived."""
        self.handler, _ = self.listener.accept()

    def open(self):
        self.handler.close()

    def close(self):
        self.listener.close()
        if self.handler:
            self.handler.close()
