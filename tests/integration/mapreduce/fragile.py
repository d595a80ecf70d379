#!/usr/bin/env python3
"""Writes each line as a key, but fails, crashes or hangs at some."""
import os
import signal
import sys
import time

keys = [line.rstrip("\n") for line in sys.stdin]
if "fail" in keys or (sys.argv[1] == "reduce" and "line77\t" in keys):
    sys.exit(3)
if "crash" in keys:
    os.kill(os.getpid(), signal.SIGKILL)
if "hang" in keys:
    time.sleep(1000)
print("".join(f"{key.rstrip()}\t\n" for key in keys), end="")
