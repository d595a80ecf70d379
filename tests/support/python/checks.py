"""Helpers for tests that use unittest."""
from __future__ import annotations

import re
import sys
import unittest
from typing import NoReturn

EXIT_SKIPPED = 77


def keywords(*words: str) -> str:
    """Returns a regular expression that matches a line with all of the words, in any order."""
    return "(?m)^" + "".join(f"(?=.*{re.escape(word)})" for word in words)


def run_tests(arguments: list[str], verbosity: int = 1) -> NoReturn:
    """Runs unittest and prints a SKIP line for each skipped test. Exits with 77 if all were skipped."""
    result = unittest.main(argv=[sys.argv[0], *arguments], verbosity=verbosity, exit=False).result
    for test, reason in result.skipped:
        print(f"SKIP: {test.id().removeprefix('__main__.')}: {reason}")
    if not result.wasSuccessful():
        sys.exit(1)
    sys.exit(EXIT_SKIPPED if len(result.skipped) >= max(result.testsRun, 1) else 0)
