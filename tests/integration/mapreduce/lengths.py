#!/usr/bin/env python3
"""The length of each file, and how many files have it: rows as JSON objects, which may have newlines in them."""
import json
import sys

for line in sys.stdin:
    row = json.loads(line)
    if sys.argv[1] == "map":
        print(json.dumps({"key": row["key"] + "\n", "value": str(len(row["value"]))}))
    else:
        print(line, end="")
