#!/usr/bin/env python3
"""Whether this machine stands still by itself; no put is quicker than that. Forty seconds.

- The longest syncs of 4 KiB in DIR at rest, and after 3 GiB of memory were freed, as when large files are deleted. A
  virtual machine that returns free memory to its host may stop its disk for that.
- How often a thread that goes before all others wakes up late while all cores are busy, without and with writes to DIR. A
  host that counts the disk's work against the cores' time stops the whole machine when that is used up. Needs root.

    tests/bench/stalls.py DIR
    tests/bench/stalls.py --none DIR    prints nothing; exit code 0 after half a minute without a slow sync, 1 at the first
"""
import multiprocessing
import os
import sys
import tempfile
import time

SECONDS = 10
CALM_SECONDS = 30
SLOW_MS = 60


def syncs(file, seconds):
    """The milliseconds of each."""
    end = time.monotonic() + seconds
    while (began := time.monotonic()) < end:
        os.pwrite(file, bytes(4096), 0)
        os.fdatasync(file)
        yield (time.monotonic() - began) * 1000
        time.sleep(0.001)


def longest_syncs(file):
    return ", ".join(f"{ms:.0f}" for ms in sorted(syncs(file, SECONDS))[-3:]) + " ms"


def spin(end):
    while time.monotonic() < end:
        pass


def write(end, file):
    while time.monotonic() < end:
        os.pwrite(file, bytes(65536), 0)
        os.fdatasync(file)


def late_wake_ups(file=None):
    end = time.monotonic() + SECONDS
    work = [(spin, (end,))] * os.cpu_count() + ([] if file is None else [(write, (end, file))])
    others = [multiprocessing.get_context("fork").Process(target=target, args=arguments) for target, arguments in work]
    for other in others:
        other.start()
    late = []
    while (began := time.monotonic()) < end:
        time.sleep(0.001)
        late.append((time.monotonic() - began) * 1000)
    for other in others:
        other.join()
    late = sorted(ms for ms in late if ms > 5)
    return f"{len(late) / SECONDS:.1f} times a second over 5 ms" + (f", mostly {late[len(late) // 2]:.0f} ms" if late else "")


def main():
    if len(sys.argv) < 2 or sys.argv[1:-1] not in ([], ["--none"]) or not os.path.isdir(sys.argv[-1]):
        sys.exit(__doc__.strip())
    os.sync()
    with tempfile.TemporaryFile(dir=sys.argv[-1]) as file:
        if sys.argv[1] == "--none":
            sys.exit(any(ms > SLOW_MS for ms in syncs(file.fileno(), CALM_SECONDS)))
        print("at rest:               ", longest_syncs(file.fileno()))
        memory = b"x" * (3 << 30)
        del memory
        print("after memory was freed:", longest_syncs(file.fileno()))
        try:
            os.sched_setscheduler(0, os.SCHED_FIFO | os.SCHED_RESET_ON_FORK, os.sched_param(1))
        except PermissionError:
            sys.exit("the rest needs root")
        print("late, with busy cores: ", late_wake_ups())
        print("and with writes:       ", late_wake_ups(file.fileno()))


if __name__ == "__main__":
    main()
