"""Builds the site with MkDocs, and checks its menu, search index, links and resources."""
import json
import re
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from pages import ROOT


class Site(unittest.TestCase):
    maxDiff = None

    @classmethod
    def setUpClass(cls):
        cls.site = Path(cls.enterClassContext(tempfile.TemporaryDirectory())).resolve()
        subprocess.run([sys.executable, "-B", "-m", "mkdocs", "build", f"--site-dir={cls.site}"], cwd=ROOT, check=True)
        cls.names = {str(page.relative_to(ROOT / "docs").with_suffix(".html")) for page in ROOT.glob("docs/*/**/*.md")}
        cls.pages = {cls.site / name: (cls.site / name).read_text() for name in cls.names | {"index.html"}}

    def find(self, pattern):
        return [(page, found) for page, text in self.pages.items() for found in re.findall(pattern, text)]

    def test_the_menu_and_the_search_have_every_page(self):
        self.assertIn("guide/tutorial.html", self.names)
        self.assertEqual(self.names - set(re.findall(r'href="([^"]+)"', self.pages[self.site / "index.html"])), set())
        index = json.loads((self.site / "search/search_index.json").read_text())
        self.assertEqual(self.names - {entry["location"] for entry in index["docs"]}, set())

    def test_every_resource_is_part_of_the_site(self):
        resources = self.find(r'<(?:script|link|img)\b[^>]*\b(?:src|href)="([^"]+)"')
        self.assertGreater(len(resources), len(self.pages))
        self.assertEqual({url for page, url in resources if not (page.parent / url).is_file()}, set())

    def test_anchors_exist(self):
        self.assertEqual([(page.name, path, anchor) for page, (path, anchor) in self.find(r'<a href="([\w./-]*)#([^"]+)"')
                          if f'id="{anchor}"' not in self.pages[(page.parent / path).resolve() if path else page]], [])

    def test_no_block_is_rendered_as_a_paragraph(self):
        self.assertEqual([(page.name, text[:60]) for page, text in self.find(r"(?s)<p>(.*?)</p>")
                          if re.search(r"(?m)```|^ *(\|-|- |\d\. )|<code>sh\n", text)], [])


if __name__ == "__main__":
    unittest.main()
