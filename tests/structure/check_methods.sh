#!/usr/bin/env bash
# What clients in other languages read, and what servers register: the services of the .proto files and the tables of
# proto/methods.h and proto/operations.h name the same methods. (That each row has its server, the compiler sees.)
#
#   check_methods.sh SOURCE_DIR
set -euo pipefail
exec python3 - "$1" <<'PYTHON'
import re
import sys

def text(name):
    with open(f"{sys.argv[1]}/proto/{name}", encoding="utf-8") as file:
        return file.read()

described = {}
STANDARD = ("grpc/health/v1/health.proto", "grpc/reflection/v1/reflection.proto", "grpc/reflection/v1alpha/reflection.proto")
for name in ("shardkv.proto", "shardkv_api.proto", "peer.proto", *STANDARD):
    proto = re.sub(r"//.*", "", text(name))
    package = re.search(r"^package ([\w.]+);", proto, re.M).group(1)
    for service, body in re.findall(r"^service (\w+) \{(.*?)^\}", proto, re.M | re.S):
        for method, request, response in re.findall(r"rpc (\w+)\((.*?)\) returns \((.*?)\)", body):
            described[f"/{package}.{service}/{method}"] = (request, response)

rows = re.findall(r'METHOD\(\w+,\s*\w+,\s*"([^"]+)"', text("methods.h").replace("\\\n", ""))
operations = re.findall(r"OPERATION\((\w+),\s*\d+,\s*\w+,\s*(\w+),\s*(READ|WRITE),", text("operations.h").replace("\\\n", ""))
served = rows + [f"/shardkv.v1.Kv/{method}" for _, method, _ in operations]

failures = [f"{method} is in a .proto file, and no table has it" for method in described if method not in served]
failures += [f"{method} is in a table, and no .proto file has it" for method in served if method not in described]
failures += [f"{method} is in the tables twice" for method in set(served) if served.count(method) > 1]
for name, method, access in operations:
    wanted = "GetResponse" if access == "READ" else "WriteResponse"
    request, response = described.get(f"/shardkv.v1.Kv/{method}", ("", wanted))
    if response != wanted:
        failures.append(f"{name}: a {access} is answered with a {wanted}, not with a {response}")
with_schema = {f"/shardkv.v1.{service}/{method}" for service, body in re.findall(r"^service (\w+) \{(.*?)^\}", text("control.proto"), re.M | re.S)
               for method in re.findall(r"rpc (\w+)\(", body)}
with_json = {method for method, (request, _) in described.items() if request == "JsonRequest"}
failures += [f"{method} must have both a JsonRequest and an entry in control.proto, or neither" for method in with_schema ^ with_json]
OUTCOMES = {"NOT_DONE": "not executed", "UNKNOWN": "unknown"}
errors = {(name, number, OUTCOMES[outcome])
          for name, number, outcome in re.findall(r"X\((\w+),\s+(\d+), (\w+),", text("../base/error.h"))}
codes = set(re.findall(r"CODE_(\w+) = (\d+);\s+// ([a-z ]+):", text("shardkv.proto")))
failures += [f"{code} is in only one of base/error.h and shardkv.proto" for code in errors ^ codes]
if len(rows) == 0 or len(errors) == 0 or len(operations) == 0:
    failures.append("no rows were found")  # a check that looked at nothing has not passed
for failure in failures:
    print("FAIL:", failure)
print(f"{len(described)} methods of .proto files, {len(served)} of tables")
sys.exit(1 if failures else 0)
PYTHON
