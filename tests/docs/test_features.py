"""The table in docs/reference/client-features.md lists exactly the public calls and range options of each library.

Python is inspected. The other libraries are read from their formatted sources, so this test needs no compiler.
"""
from __future__ import annotations

import collections
import inspect
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
sys.dont_write_bytecode = True
sys.path.insert(0, str(ROOT / "client/python"))

import shardkv  # noqa: E402

PAGE = ROOT / "docs/reference/client-features.md"
CALLS, TX, LOCK, SCAN, DELETION, WATCH = (
    "Calls", "In a transaction", "A lock", "Scan options", "Deletion options", "Watch options")
Api = dict[str, set[str]]  # the names in each section of the table


def sources(pattern: str) -> str:
    text = "\n".join(path.read_text() for path in sorted((ROOT / "client").glob(pattern)) if not path.stem.endswith("_test"))
    text = re.sub(r"/\*\*[^/]*@internal[^/]*\*/\n.*", "", text)
    return re.sub(r"/\*[\s\S]*?\*/|// .*", "", text)


def find(pattern: str, text: str) -> set[str]:
    return set(re.findall(pattern, text, re.MULTILINE))


def block(heading: str, text: str) -> str:
    """The rest of the one top-level definition that begins with `heading`."""
    (body,) = find(rf"^{heading}\b([^;{{]*\{{[\s\S]*?)^\}}", text)
    return body


def c_api() -> Api:
    text = sources("shardkv*.h")
    functions = find(r"^SKV_API[^(;]*\bskv_(\w+)\(", text)
    tx = {name for name in functions if name.startswith("tx_")}
    lock = {name for name in functions if re.match(r"lock_(?!acquire|start|wait$)|resign", name)}

    def fields(name: str) -> set[str]:
        found = find(r"(\w+)(?:[,;]|\)\()", block(f"struct skv_{name}_options", text))
        return {field for field in found if not field.endswith(("size", "_context"))}

    return {CALLS: functions - tx - lock, TX: tx, LOCK: lock, SCAN: fields("scan"), DELETION: fields("deletion"), WATCH: fields("watch")}


def cpp_api() -> Api:
    text = re.sub(r"(?ms)^namespace detail\n.*?^\} $", "", sources("shardkv*.hpp"))

    def methods(name: str, prefix: str = "") -> set[str]:
        public = block(f"class {name}", text).partition("private:")[0]
        return {prefix + method for method in find(r"^    (?! )[^(=\n]*?\b(\w+)\(", public)}

    def fields(name: str) -> set[str]:
        return find(r"(\w+)(?:\{| =)", block(f"struct {name}_options", text))

    acquisition = methods("lock") & {"lock", "try_acquire"}
    calls = methods("client") | find(r"^(?![ #])[^(=\n]*?\b(\w+)\(", text) | acquisition | find(r"^class (observer|deletion)$", text)
    return {CALLS: calls | methods("rows", "scan.") | methods("changes", "watch."), TX: methods("tx"),
            LOCK: methods("lock") - acquisition, SCAN: fields("scan"), DELETION: fields("deletion"), WATCH: fields("watch")}


def python_api(variant: str) -> Api:
    client = getattr(shardkv, f"{variant}Client")

    def members(name: str, prefix: str = "") -> set[str]:
        return {prefix + member for member in dir(getattr(shardkv, variant + name)) if not member.startswith("_")}

    def parameters(method: Any) -> set[str]:
        return set(inspect.signature(method).parameters) - {"self"}

    calls = members("Client") | members("Scan", "scan.") | members("Watch", "watch.")
    calls |= {name for name in shardkv.__all__ if name.startswith("connect")} | parameters(client.get) - {"key", "timeout"}
    calls |= parameters(client.txn) - {"steps", "timeout"}
    return {CALLS: calls | parameters(shardkv.connect) & {"reads"}, TX: members("Transaction"), LOCK: members("Lock"),
            SCAN: parameters(client.scan), DELETION: parameters(client.delete_range), WATCH: parameters(client.watch)}


def node_api() -> Api:
    text = sources("node/src/*.ts")

    def members(name: str, prefix: str = "") -> set[str]:
        body = block(f"export (?:class|interface) {name}", text)
        own = find(r"^  (?:readonly |get |async\*? )?(\w+)[?:(<]", body) - {"constructor"}
        bases = find(r"\b(\w+Options|Range)\b", body.partition("{")[0])
        return {prefix + member for member in own.union(*map(members, bases))}

    calls = members("Client") | members("Scan", "scan.") | members("Watch", "watch.")
    calls |= (members("GetOptions") | members("WriteOptions")) - members("CallOptions")
    return {CALLS: calls | {"Client"}, TX: members("Tx"), LOCK: members("Lock"), SCAN: members("ScanOptions"),
            DELETION: members("DeleteRangeOptions"), WATCH: members("WatchOptions")}


def go_api() -> Api:
    text = sources("go/*.go")

    def methods(name: str, prefix: str = "") -> set[str]:
        return {prefix + method for method in find(rf"^func \(\w+ \*?{name}\) ([A-Z]\w*)", text)}

    def fields(name: str) -> set[str]:
        return find(r"(?:^\t|, )([A-Z]\w*)", block(f"type {name}Options struct", text))

    functions = find(r"^func (?!Op|If|With)([A-Z]\w*)", text)  # without the builders of steps and connection settings
    calls = functions | methods("Client") | methods("Scanner", "scan.") | methods(r"(?:Watcher|Subscription\[T\])", "watch.")
    return {CALLS: calls, TX: methods("Tx"), LOCK: methods("Lock"), SCAN: fields("Scan"), DELETION: fields("DeleteRange"),
            WATCH: fields("Watch")}


def read_table() -> dict[str, Api]:
    header, _, *rows = ([cell.strip() for cell in line.split("|")[1:-1]] for line in PAGE.read_text().splitlines() if line[:1] == "|")
    table: dict[str, Api] = {language: collections.defaultdict(set) for language in header[1:]}
    section = ""
    for feature, *cells in rows:
        if feature.startswith("**"):
            section = feature.strip("*")
            continue
        for language, cell in zip(table, cells, strict=True):
            names = find(r"`([^`]+)`", cell)
            assert names or cell == "-", f"'{feature}' in {language} needs a name or '-'"
            table[language][section] |= names
    return table


def differences(language: str, listed: Api, real: Api) -> Iterator[str]:
    for section in sorted(listed.keys() | real.keys()):
        if missing := real[section] - listed[section]:
            yield f"{language}, '{section}': add {sorted(missing)} to {PAGE.name}"
        if surplus := listed[section] - real[section]:
            yield f"{language}, '{section}': the library lacks {sorted(surplus)}"


def main() -> int:
    table = read_table()
    table["asyncio"] = table["Python"]
    apis = {"C": c_api(), "C++": cpp_api(), "Python": python_api(""), "asyncio": python_api("Async"), "Node.js": node_api(), "Go": go_api()}
    assert table.keys() == apis.keys(), f"the table has the columns {list(table)}"
    failures = [failure for language, api in apis.items() for failure in differences(language, table[language], api)]
    for failure in failures:
        print("FAIL:", failure)
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
