"""A program for test_deploys that registers an operation and a lookup, and then starts the server in NAME."""

import multiprocessing
import os
import sys
import threading
from unittest import mock

from support import onced

NAME, POLLING = os.environ["NAME"], getattr(onced, "_polling", onced)


async def app(*_):
    """Gets no requests."""


def report_polls():
    """Prints whether this process polls, after it has had several chances to do so while its server was running."""
    def check(is_starting):
        if not os.path.exists(os.environ["READY"]):
            return True
        checks.append(is_starting)
        if len(checks) == 8:
            os.write(1, f"the parent polls: {polls.called}\n".encode())
        return real(is_starting)

    checks, real = [], POLLING._may_be_supervisor
    polls = POLLING._Polling.poll = mock.Mock(return_value=0.05)
    POLLING._may_be_supervisor = check


POLLING._FIRST_POLL = 0.05
if os.environ.setdefault("PARENT", str(os.getpid())) == str(os.getpid()):
    report_polls()
client = onced.Client()
client.operation(NAME, lambda *_: "done", timeout=30)
client.lookup(NAME, lambda _: onced.NOT_FOUND)

if __name__ == "__main__":
    print("started", flush=True)
    if NAME.startswith("uvicorn"):
        import uvicorn
        uvicorn.run("supervised_app:app", port=0, lifespan="off", **{"reload": True} if "reload" in NAME else {"workers": 2})
    elif NAME == "flask":
        import flask
        flask.Flask(__name__).run(port=0, use_reloader=True)
    elif NAME == "django":
        from django.conf import settings
        from django.core.management import execute_from_command_line
        settings.configure(DEBUG=True, ROOT_URLCONF=(), SECRET_KEY="test")
        execute_from_command_line([sys.argv[0], "runserver", "127.0.0.1:0"])
    else:
        with multiprocessing.get_context("spawn").Pool(1):
            threading.Event().wait()
