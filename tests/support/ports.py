#!/usr/bin/env python3
"""Ports for the servers of tests, by the counter that ports.h tells of. As a command: ports.py COUNT."""
import fcntl
import os
import socket
import sys

FIRST, COUNT = 10000, 17000


def is_free(port: int) -> bool:
    with socket.socket() as probe:
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


def free_ports(count: int) -> list[int]:
    found: list[int] = []
    counter = os.open(f"/tmp/shardkv-test-ports-{os.getuid()}", os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)
    try:
        fcntl.flock(counter, fcntl.LOCK_EX)
        last = int(os.pread(counter, 5, 0) or 0)
        for step in range(1, COUNT + 1):
            number = (last + step) % COUNT
            if is_free(FIRST + number):
                found.append(FIRST + number)
            if len(found) == count:
                os.pwrite(counter, b"%05d" % number, 0)
                return found
    finally:
        os.close(counter)
    raise AssertionError("no free ports")


if __name__ == "__main__":
    print(*free_ports(int(sys.argv[1])))
