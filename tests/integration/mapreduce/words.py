#!/usr/bin/env python3
"""Counts words; what reduce writes behind the count is how many values it got."""
import re
import sys
from itertools import groupby

if sys.argv[1] == "map":
    for line in sys.stdin.buffer:
        for word in re.findall(rb"[A-Za-z\x80-\xff]+", line):
            print(word.decode(), 1, sep="\t")
else:
    rows = (line.rstrip("\n").split("\t") for line in sys.stdin)
    for word, values in groupby(rows, lambda row: row[0]):
        counts = [int(count) for _, count in values]
        print(word, sum(counts) if sys.argv[1] == "combine" else f"{sum(counts)} {len(counts)}", sep="\t")
