"""Waiting for a condition instead of for a fixed time."""

import http.client
import time
from collections.abc import Callable

# What a request to a member that is stopping or starting can end with.
FAILURES = (OSError, ValueError, http.client.HTTPException)


def wait_for[T](what: str, condition: Callable[[], T | None], seconds: float = 60) -> T:
    """The first true result of a condition. A failed request counts as false."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        try:
            if result := condition():
                return result
        except FAILURES:
            pass
        time.sleep(0.05)
    raise AssertionError(f"waited {seconds} s in vain for {what}")
