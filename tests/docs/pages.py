"""Splits a Markdown page into prose and fenced blocks."""
import re
import textwrap
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parents[2]
FENCE = r"^[ >]*(```+|~~~+)"
BLOCK = re.compile(FENCE + r"([^`\n]*)\n(.*?)^[ >]*\1 *$", re.MULTILINE | re.DOTALL)


class Block(NamedTuple):
    line: int
    language: str
    text: str


def prose(page):
    text = BLOCK.sub("", page)
    if re.search(FENCE + r"[^`\n]*$", text, re.MULTILINE):
        raise ValueError("a fenced block is not closed")
    return text


def blocks(page):
    return [Block(page.count("\n", 0, match.start()) + 1, match[2].strip(), textwrap.dedent(match[3]))
            for match in BLOCK.finditer(page)]
