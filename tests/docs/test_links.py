"""Checks relative links, anchors, and pages that sources mention. It does not need Git."""
import collections
import os
import re
import tempfile
import unittest
from pathlib import Path
from urllib.parse import unquote

from pages import ROOT, prose

GENERATED = re.compile(r"build|build-.*|var|certs|client/node/(dist|src/generated)|\.git|(.*/)?(__pycache__|node_modules|\.\w+_cache)")
RELEASED = ROOT / "tests/compat/released"
LINK = re.compile(r"""(?:\]\(\s*<?|^ *\[[^\]^]+\]: +<?|\b(?:href|src)=")([^\s)>"]+)""", re.MULTILINE)
MENTION = re.compile(r"(?<![\w.-])docs/[\w./-]*\w")


def source_files():
    for directory, children, names in os.walk(ROOT):
        parent = Path(directory)
        children[:] = [child for child in children
                       if not GENERATED.fullmatch(str((parent / child).relative_to(ROOT)))
                       and not any((parent / child / mark).exists() for mark in ("CMakeCache.txt", "pyvenv.cfg"))]
        yield from (parent / name for name in names if (parent / name).is_file())


def read(path):
    return path.read_text(encoding="utf-8", errors="replace")


def anchors(page):
    """Returns the anchors that GitHub generates for the page."""
    text = prose(read(page))
    found, seen = set(re.findall(r'<a (?:id|name)="([^"]+)"', text)), collections.Counter()
    for heading in re.findall(r"^#{1,6} +(.*?) *$", text, re.MULTILINE):
        slug = re.sub(r"\]\([^)]*\)|[^\w -]", "", heading.lower()).replace(" ", "-")
        found.add(f"{slug}-{seen[slug]}" if seen[slug] else slug)
        seen[slug] += 1
    return found


def broken_links(page):
    for link in LINK.findall(re.sub(r"(`+)(?:(?!\n\n).)+?\1", "", prose(read(page)), flags=re.DOTALL)):
        if re.match(r"[a-z]+:", link):
            continue
        path, _, anchor = unquote(link).partition("#")
        target = page.parent / path if path else page
        if not target.exists() or (anchor and target.suffix == ".md" and anchor not in anchors(target)):
            yield link


def missing_pages(text):
    text = re.sub(r"https?://\S+|tests/docs\b", "", text)
    return sorted({path for path in MENTION.findall(text) if not (ROOT / path).exists()})


class Manual(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.files = sorted(source_files())
        cls.pages = [path for path in cls.files if path.suffix == ".md"]
        assert ROOT / "docs/guide/tutorial.md" in cls.pages

    def expect_none(self, findings):
        if report := "".join(f"\n{path.relative_to(ROOT)}: {finding}" for path, finding in findings):
            self.fail(report)

    def test_links_resolve(self):
        self.expect_none((page, link) for page in self.pages for link in broken_links(page))

    def test_mentioned_pages_exist(self):
        self.expect_none((path, page) for path in self.files if not path.is_relative_to(RELEASED)
                         for page in missing_pages(read(path)))


class Checker(unittest.TestCase):
    def test_reports_broken_links_only(self):
        with tempfile.TemporaryDirectory() as directory:
            page = Path(directory, "a.md")
            page.write_text("# A `b`!\n# A b\n```sh\n# code\n```\n[x](#a-b) [x](a.md#a-b-1) `[x](code.md)`\n"
                            "[`x`](b.md) [x](#code)\n\n[x]: c.md\n")
            self.assertEqual(list(broken_links(page)), ["b.md", "#code", "c.md"])

    def test_reports_missing_pages_only(self):
        missing = str(Path("docs", "missing.md"))
        self.assertEqual(missing_pages(f"See $root/{missing} and docs/guide/tutorial.md."), [missing])


if __name__ == "__main__":
    unittest.main()
