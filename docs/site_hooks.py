"""MkDocs hooks that let the same pages work in the repository and on the site."""
import re
from pathlib import Path
from typing import Any

DOCS = Path(__file__).resolve().parent
LINK = re.compile(r"\[([^\[\]]+)\]\(([\w./-]+)(?:#[^)]*)?\)")


def on_config(config: Any) -> None:
    """The index page is also the menu."""
    config["nav"] = [{"Contents": "README.md"}]
    for section in (DOCS / "README.md").read_text().split("\n## ")[1:]:
        config["nav"].append({section.partition("\n")[0]: [{label: page} for label, page in LINK.findall(section)]})
    config["nav"].append({"Commands": [str(page.relative_to(DOCS)) for page in sorted(DOCS.glob("reference/cli/*.md"))]})


def on_page_markdown(markdown: str, page: Any, **_: Any) -> str:
    """The site has no source files, so a link to one becomes its path."""
    def replace(link: re.Match[str]) -> str:
        target = (Path(page.file.abs_src_path).parent / link[2]).resolve()
        if target.is_relative_to(DOCS):
            return link[0]
        path = str(target.relative_to(DOCS.parent))
        return f"`{path}`" if path.endswith(link[1].strip("`")) else f"{link[1]} (`{path}`)"

    return LINK.sub(replace, markdown)
