#!/usr/bin/env python3
"""Whether a folder's disk stands still by itself: the longest syncs of 4 KiB at rest, and after 3 GiB of memory were
freed, as when large files are deleted. A virtual machine that returns free memory to its host may stop its disk for that.
No put is quicker than these. Half a minute.

    tests/bench/stalls.py DIR
"""
import os
import sys
import tempfile
import time

SECONDS = 10


def longest_syncs(file):
    times, end = [], time.monotonic() + SECONDS
    while (began := time.monotonic()) < end:
        os.pwrite(file, bytes(4096), 0)
        os.fdatasync(file)
        times.append((time.monotonic() - began) * 1000)
        time.sleep(0.001)
    return ", ".join(f"{ms:.0f}" for ms in sorted(times)[-3:]) + " ms"


def main():
    if len(sys.argv) != 2 or not os.path.isdir(sys.argv[1]):
        sys.exit(__doc__.strip())
    os.sync()
    with tempfile.TemporaryFile(dir=sys.argv[1]) as file:
        print("at rest:               ", longest_syncs(file.fileno()))
        memory = b"x" * (3 << 30)
        del memory
        print("after memory was freed:", longest_syncs(file.fileno()))


if __name__ == "__main__":
    main()
