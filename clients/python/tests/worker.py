"""A queue worker that shuts down as the recipe does: worker.py KEY GATE."""

import signal
import sys

import apps
from apps import onced

stopping = False


def stop(*_):
    global stopping
    stopping = True
    print("stopping", flush=True)


def charge():
    apps.pass_gate({"gate": int(sys.argv[2]), "patience": 0.2})
    return "ch_1"


signal.signal(signal.SIGTERM, stop)
cluster = onced.Client()
print("started", flush=True)
while not stopping:
    cluster.once(sys.argv[1], charge, account="acme")
print("stopped", flush=True)
