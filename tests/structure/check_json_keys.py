"""Every JSON key that the sources of the JSON RPCs write is in proto/control.proto, with the type that they give it.

    check_json_keys.py SOURCE_DIR

The check on sending covers only the paths that tests run. This one covers all, but does not know in which message a key is.
"""
import re
import sys
from collections import defaultdict
from pathlib import Path

ROOT = Path(sys.argv[1])
# By pattern, the keys that those files write only to disk, to another local process, or to the terminal.
SOURCES = {
    "cluster/control/*.c": "",
    "node/*.c": "fingerprint format crc32c members join",
    "node/fitness/*.c": "",
    "node/recovery/*.c": "",
    "server/auth/report_view.h": "",
    "server/monitor/metrics_call.c": "",
    "shardctl/backup/saved_ca.c": "",
    "shardctl/backup/schedule/*.c": "outcome",
    "shardctl/node/*.c": "outcome created profile controllers",
    "shardctl/support/fetch.c": "",
    "shardctrler/certificates/*.c": "",
    "shardctrler/placement/*.c": "phase finishing other other_key enrolled unconfirmed recoveries pin pushed_ns runner node",
}
PROTO_TYPES = {"string": "string", "bool": "bool", "double": "real"} | dict.fromkeys(("int32", "int64", "uint32", "uint64"), "integer")
FORMAT_TYPES = {"s": "string", "b": "bool", "f": "real", "i": "integer", "I": "integer", "{": "object", "[": "array"}
CONSTRUCTORS = {"string": "string stringn sprintf of_buf", "bool": "boolean true false", "real": "real", "integer": "integer",
                "object": "object", "array": "array"}
TOKEN = re.compile(r'"(?:\\.|[^"\\])*"|\'(?:\\.|[^\'\\])*\'|.', re.DOTALL)


def schema_types():
    types = defaultdict(set)
    for label, kind, name in re.findall(r"^  (repeated |optional |)(map<.*>|\w+) (\w+) = \d+;(?!.*@flatten)",
                                        (ROOT / "proto/control.proto").read_text(), re.MULTILINE):
        types[name].add("array" if label == "repeated " else PROTO_TYPES.get(kind, "object"))
    return types


def calls(text, function):
    """The arguments of each call."""
    for call in re.finditer(rf"\b(?:{function})\(", text):
        arguments, depth = [""], 1
        for token in TOKEN.finditer(text, call.end()):
            depth += (token[0] in "({[") - (token[0] in ")}]")
            if depth == 0:
                break
            if depth == 1 and token[0] == ",":
                arguments.append("")
            else:
                arguments[-1] += token[0]
        yield [argument.strip() for argument in arguments]


def type_of(expression):
    return next((kind for kind, names in CONSTRUCTORS.items() if re.fullmatch(rf"json_({names.replace(' ', '|')})\(.*\)", expression, re.DOTALL)), None)


def written(text):
    """The expression of each key, and its value's type if the call shows it."""
    for layout, *arguments in calls(text, "json_pack"):
        key = None
        for item in re.findall(r"s:|s[%#]|[sbfiIoO{\[]", layout):
            if item == "s:":
                key = arguments.pop(0)
                continue
            values = [arguments.pop(0) for _ in item if item not in "{["]
            if key is not None:
                yield key, FORMAT_TYPES.get(item[0]) or type_of(values[0])
            key = None
    yield from ((key, type_of(value)) for _, key, value in calls(text, "json_object_set|json_object_set_new"))
    yield from ((key, "integer") for _, key, _ in calls(text, "set_uint"))


def main():
    types, failures, count = schema_types(), [], 0
    for pattern, local in SOURCES.items():
        keys = [(path.relative_to(ROOT), key.strip('"'), kind) for path in sorted(ROOT.glob(pattern))
                for key, kind in written(re.sub(r"/\*.*?\*/", "", path.read_text(), flags=re.DOTALL)) if re.fullmatch(r'"[a-z0-9_]+"', key)]
        count += len(keys)
        failures += [f"{pattern} writes no key"] * (not keys)
        failures += [f"{path} writes '{key}' as {kind or 'a value'}; the schema has {' or '.join(sorted(types[key])) or 'no such field'}"
                     for path, key, kind in keys if key not in local.split() and not (kind in types[key] if kind else types[key])]
    print(*(f"FAIL: {failure}\n" for failure in failures), f"{count} keys", sep="")
    sys.exit(1 if failures else 0)


if __name__ == "__main__":
    main()
