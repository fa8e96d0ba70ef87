"""A node as production runs it: with TLS and a token."""

import os
import re
import subprocess
import tempfile
import unittest
from pathlib import Path

from support import Process, skip


def start_secure_node():
    """Starts a node for the current module. Returns the environment of its clients."""
    binary = os.environ.get("ONCED_BINARY") or skip("ONCED_BINARY is not set; expected the path of an onced binary")
    directory = tempfile.TemporaryDirectory(prefix="onced-")
    unittest.addModuleCleanup(directory.cleanup)
    cert, key, tokens, data = (Path(directory.name, name) for name in ("cert", "key", "tokens", "data"))
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
                    "-subj", "/CN=onced", "-addext", "subjectAltName=IP:127.0.0.1", "-keyout", key, "-out", cert],
                   check=True, capture_output=True)
    token, line = subprocess.run([binary, "token", "new", "--tenant=default", "--role=gateway", "--name=shop"],
                                 check=True, capture_output=True, text=True).stdout.splitlines()
    tokens.write_text(line)
    node = Process([binary, "serve", f"--data-dir={data}", "--http-addr=127.0.0.1:0", "--cluster-addr=127.0.0.1:0",
                    f"--tokens-file={tokens}", f"--http-tls-cert={cert}", f"--http-tls-key={key}"], "msg=ready")
    unittest.addModuleCleanup(node.stop)
    return {"ONCED_NODES": re.search(r"api=(\S+)", node.output)[1], "ONCED_TOKEN": token, "ONCED_CA": str(cert)}
