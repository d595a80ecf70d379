"""Waits for a condition. The time limits only end a test that hangs."""
from __future__ import annotations

import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")


class TimedOut(AssertionError):
    pass


def wait_until(condition: Callable[[], T | None], what: str = "the condition holds", seconds: float = 20,
               pause: float = 0.01, pause_max: float = 0) -> T:
    """Returns the first true result. The pause between attempts grows to `pause_max`, if that is larger."""
    began = time.monotonic()
    while not (result := condition()):
        waited = time.monotonic() - began
        if waited >= seconds:
            raise TimedOut(f"not within {seconds} s: {what}")
        time.sleep(max(pause, min(pause + waited / 20, pause_max)))
    return result


def holds_within(condition: Callable[[], object], timeout_s: float) -> bool:
    """For a caller that goes on, or reports the failure itself."""
    try:
        return bool(wait_until(condition, seconds=timeout_s, pause=0.05))
    except TimedOut:
        return False


def eventually(check: Callable[[], object], seconds: float = 60, pause: float = 0.1) -> None:
    """Repeats `check` while it returns False or fails an assertion. The last failed assertion is the error."""
    failure: AssertionError | None = None

    def passes() -> bool:
        nonlocal failure
        failure = None
        try:
            return check() is not False
        except AssertionError as error:
            failure = error
            return False

    try:
        wait_until(passes, "the check passes", seconds, pause)
    except TimedOut as error:
        raise failure or error from None
