"""The files that contributing.md lists under "Add an operation" are exactly those that name the operation Touch.

usage: check_operations.py SOURCE_DIR
"""
import os
import re
import sys
from pathlib import Path

ROOT = Path(sys.argv[1])
SUFFIXES = {".c", ".h", ".hpp", ".proto", ".py", ".ts", ".go", ".symbols"}
NOT_PRODUCT = re.compile(r"\..*|build.*|var|dist|generated|node_modules|tests|docs")
IDENTIFIER = re.compile(r"\b((OP|SKV|API|MSG_API)_TOUCH|(skv|run)_touch|TouchRequest)\b|[(.]TOUCH\b")
# Outside the clients, a lower-case "touch" is a Redis command or an unrelated function.
IN_CLIENTS = re.compile(r"""\btouch[(:'"]""")


def files_that_name_touch():
    for directory, subdirectories, names in os.walk(ROOT):
        subdirectories[:] = [name for name in subdirectories if not NOT_PRODUCT.fullmatch(name)]
        for path in (Path(directory, name) for name in names):
            if path.suffix in SUFFIXES:
                text, relative = path.read_text(errors="replace"), path.relative_to(ROOT)
                if IDENTIFIER.search(text) or (relative.parts[0] == "client" and IN_CLIENTS.search(text)):
                    yield str(relative)


section = (ROOT / "docs/development/contributing.md").read_text().split("\n## Add an operation\n")[1].split("\n## ")[0]
listed = set(re.findall(r"^\| `(\S+)` \|", section, re.MULTILINE))
found = set(files_that_name_touch())
failures = [f"{path} names Touch; derive that code from a table, or list the file in contributing.md" for path in found - listed]
failures += [f"{path} does not name Touch; remove it from contributing.md" for path in listed - found]
failures += [f"{path} does not exist" for path in re.findall(r"`(\w+/[\w/]+\.\w+)`", section) if not (ROOT / path).exists()]
for failure in sorted(failures):
    print("FAIL:", failure)
print(f"{len(found)} files name Touch")
sys.exit(1 if failures or not found else 0)
