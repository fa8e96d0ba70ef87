"""Time limits, as the functions of a service see them."""

from __future__ import annotations

import math
import time


class Signal:
    """Tells a function when its time is over. Python cannot interrupt a synchronous function, so check is_set() before
    each call that the function makes, and pass remaining() as its timeout. A timeout of 0 does not stop every library."""

    def __init__(self, deadline: float) -> None:
        self._deadline = deadline  # by time.monotonic; infinite without a limit

    def remaining(self) -> float | None:
        """Returns the seconds that are left, or None if there is no limit."""
        return None if self._deadline == math.inf else max(self._deadline - time.monotonic(), 0)

    def is_set(self) -> bool:
        """Reports whether the time is over."""
        return time.monotonic() >= self._deadline
