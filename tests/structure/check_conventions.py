"""shardkv/ knows the gateways' rows only through proto/keys/key_conventions.h.

    check_conventions.py SOURCE_DIR

No file there may name a gateway, even in a comment, or include a gateway's header, even indirectly.
"""

import functools
import re
import sys
import tempfile
from pathlib import Path

GATEWAY = re.compile(r"redis(?!trib|cover|patch|play)|etcd", re.IGNORECASE)
# The handlers of RPCs that are named after a gateway, and the only text with such a name that they may have.
HANDLERS = {
    "shardkv/service/count_keys.c": r"CountRedisKeys|redis-gateway\.md|redis_key_convention",
    "shardkv/service/etcd_access.c": r"CheckEtcdAccess|(etcd/)?etcd_access|ETCD_ACCESS",
    "shardkv/service/service_internal.h": r"service__add_etcd_access",
}


@functools.cache
def includes(root: Path, name: str) -> list[str]:
    path = root / name
    return re.findall(r'^#include "(.+)"', path.read_text(), re.MULTILINE) if path.exists() else []


def all_includes(root: Path, name: str) -> set[str]:
    found: set[str] = set()
    pending = [name]
    while pending:
        added = set(includes(root, pending.pop())) - found
        found |= added
        pending += added
    return found


def violations(root: Path) -> list[str]:
    found = []
    paths = sorted(root.glob("shardkv/**/*.[ch]"))
    assert paths, f"no sources in {root}/shardkv"
    for path in paths:
        name = str(path.relative_to(root))
        for number, line in enumerate(path.read_text().splitlines(), 1):
            if GATEWAY.search(re.sub(HANDLERS.get(name, "$"), "", line)):
                found.append(f"{name}:{number} names a gateway")
        if name != "shardkv/service/etcd_access.c":
            found += [f"{name} depends on {header}" for header in sorted(all_includes(root, name)) if GATEWAY.search(header)]
    return found


def check_detection() -> None:
    files = {
        "shardkv/machine/a.c": '#include "proto/b.h"\nint x = REDIS_DATABASES;\n',
        "shardkv/service/count_keys.c": "redis_key_convention;\nredis_head_deadline;\n",
        "proto/b.h": '#include "proto/etcd/rows.h"\n',
    }
    with tempfile.TemporaryDirectory() as directory:
        for name, text in files.items():
            Path(directory, name).parent.mkdir(parents=True, exist_ok=True)
            Path(directory, name).write_text(text)
        assert violations(Path(directory)) == [
            "shardkv/machine/a.c:2 names a gateway",
            "shardkv/machine/a.c depends on proto/etcd/rows.h",
            "shardkv/service/count_keys.c:2 names a gateway",
        ]


if __name__ == "__main__":
    check_detection()
    failures = violations(Path(sys.argv[1]))
    for failure in failures:
        print(f"FAIL: {failure}; use proto/keys/key_conventions.h")
    sys.exit(1 if failures else 0)
