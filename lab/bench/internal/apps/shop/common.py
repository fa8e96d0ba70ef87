"""What the benchmark's Python applications share. shop.go describes their routes and their variables."""

import os
import platform
import threading
from importlib.metadata import version

PROTECTION = os.environ["PROTECTION"]
REDIS_URL = os.environ["REDIS_URL"]
RETENTION_SECONDS = 600


class Shop:
    """Makes charges and counts them."""

    def __init__(self, *packages: str) -> None:
        self._versions = [f"Python {platform.python_version()}", *(f"{name} {version(name)}" for name in packages)]
        self._lock = threading.Lock()
        self._charges = 0

    def charge(self, amount: int) -> dict[str, object]:
        with self._lock:
            self._charges += 1
        return {"amount": amount, "note": "x" * 280}

    def status(self) -> dict[str, object]:
        return {"charges": self._charges, "pid": os.getpid(), "versions": self._versions}
