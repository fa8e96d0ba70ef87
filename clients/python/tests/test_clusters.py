"""Runs the test vectors in which a client chooses its cluster."""

import contextlib
import itertools
import json
import logging
import os
import sys
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from unittest import mock

sys.path.insert(0, str(Path(__file__).parents[1]))
import onced

FILE = Path(__file__).parents[2] / "vectors" / "clusters.json"
QUIET = logging.Logger("quiet", logging.CRITICAL)


class Address(BaseHTTPRequestHandler):
    """Passes each request to the next of the server's backends."""

    def log_message(self, *_):
        pass

    def do_GET(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        backend = next(self.server.backends, None)
        if backend is None:
            return
        self.server.probed |= self.command == "GET"
        status, headers, body = self.serve(backend, self.server.file)
        self.send_response(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())

    def do_POST(self):
        self.do_GET()

    def serve(self, backend, file):
        cluster, kind = file["ids"].get(backend["cluster"], ""), backend.get("kind")
        if self.command != "POST" and kind in ("mute", "keys"):
            return 404, {}, {}
        enforces, headers = kind not in ("mute", "old"), {}
        if enforces and kind not in ("stripped", "keys"):
            headers = {"Onced-Cluster": cluster, "Onced-Members": backend["members"]}
        if enforces and self.headers.get("Onced-Cluster", cluster) != cluster:
            return 503, headers, {"code": "unavailable", "cluster": {"id": cluster, "members": backend["members"]}}
        if kind == "unready":
            return 503, headers, {"code": "unavailable"}
        if self.path == "/v1/cluster":
            return 200, headers, {"cluster_id": cluster, "members": [{}] * backend["members"]}
        if not self.path.endswith("/reserve"):
            return 200, headers, {"key": "k"}
        self.server.accepted.append(backend["cluster"])
        return 201, headers, file["accepted"]["reserve"]["body"]


def run_case(file, case):
    """Returns the clusters that have accepted the call of each step, and its error code."""
    with contextlib.ExitStack() as stack:
        servers = [stack.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), Address)) for _ in case["steps"][0]["nodes"]]
        for server in servers:
            threading.Thread(target=server.serve_forever, args=(0.1,), daemon=True).start()
            stack.callback(server.shutdown)
        urls = [f"http://127.0.0.1:{server.server_port}" for server in servers]
        client = onced.Client(urls, log=QUIET, cluster_id=file["ids"].get(case.get("cluster_id")))
        results = []
        for i, step in enumerate(case["steps"]):
            accepted, code = [], None
            for server, backends in zip(servers, step["nodes"], strict=True):
                server.file, server.accepted, server.backends = file, accepted, itertools.cycle(backends)
                server.probed = False
            ends_itself = step["cluster"] or (i == 0 and any(step["nodes"]))
            try:
                client.reserve(f"k{i}", owner="o", timeout=60 if ends_itself else 3)
            except onced.OncedError as error:
                code = error.code
            if step.get("no_probes") and any(server.probed for server in servers):
                code = "probed"
            results.append((accepted, code))
        return results


class Clusters(unittest.TestCase):
    def test_vectors(self):
        if not FILE.exists():
            self.skipTest(f"{FILE} does not exist")
        file = json.loads(FILE.read_text())
        # No address hangs in these cases, so a probe that times out would only measure the load of this machine.
        with mock.patch.object(onced, "_PROBE_TIMEOUT", 30), ThreadPoolExecutor(20) as pool:
            runs = [(case, pool.submit(run_case, file, case)) for case in file["cases"]]
        self.assertTrue(runs)
        for case, run in runs:
            with self.subTest(case["name"]):
                want = [([step["cluster"]], None) if step["cluster"] else ([], "unavailable") for step in case["steps"]]
                self.assertEqual(run.result(), want)

    def test_pin(self):
        first, second = "a" * 32, "b" * 32
        with mock.patch.dict(os.environ, ONCED_CLUSTER_ID=first + "\n"):
            self.assertEqual(onced.Client().cluster_id, first)
            self.assertEqual(onced.AsyncClient(cluster_id=second).cluster_id, second)
            self.assertEqual(onced.WSGIMiddleware(None, [], account="shared", cluster_id=second).client.cluster_id, second)
        for invalid in "production", "A" * 32, 7:
            with self.assertRaisesRegex(ValueError, "32 hexadecimal digits"):
                onced.Client(cluster_id=invalid)
