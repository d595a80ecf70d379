"""Checks that the memory, threads and open files of long-lived processes do not grow (--check-growth).

Caches fill slowly, and client sessions expire only after an hour, so the first half of the run is a warm-up. The check
compares the medians of the third and fourth quarters, for each process that ran throughout the last three quarters.
"""
from __future__ import annotations

import contextlib
import os
import statistics
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

INTERVAL_S = 5
QUARTERS = 4
# How far a median may rise. The absolute part covers the calls that happen to be in flight.
RELATIVE_TOLERANCE = 0.05
ABSOLUTE_TOLERANCE = {"MiB": 2, "threads": 2, "files": 4}
# With their default sizes, these still fill after the warm-up, which the check cannot tell from a leak.
SERVER_SETTINGS = ["block-cache-size=4MiB", "row-cache-size=1MiB", "watch-history-size=8MiB"]

Usage = dict[str, float]  # has the keys of ABSOLUTE_TOLERANCE
Sample = dict[tuple[str, int], Usage]  # by a process's name and ID


def usage_of(pid: int) -> Usage:
    """The memory omits mapped files, whose pages the kernel drops at any time."""
    status = dict(line.split()[:2] for line in Path(f"/proc/{pid}/status").read_text().splitlines() if len(line.split()) > 1)
    return {"MiB": (int(status["RssAnon:"]) + int(status["VmSwap:"])) / 1024, "threads": int(status["Threads:"]),
            "files": len(os.listdir(f"/proc/{pid}/fd"))}


def take_sample(processes: dict[str, int]) -> Sample:
    sample = {}
    for name, pid in processes.items():
        with contextlib.suppress(OSError, KeyError):  # it has just exited
            sample[name, pid] = usage_of(pid)
    return sample


@contextlib.contextmanager
def sampling(list_processes: Callable[[], dict[str, int]], log: Path) -> Iterator[list[Sample]]:
    samples: list[Sample] = []
    stop = threading.Event()

    def run() -> None:
        while not stop.wait(INTERVAL_S):
            samples.append(take_sample(list_processes()))
            with log.open("a") as file:
                for process, usage in samples[-1].items():
                    print(len(samples), *process, *usage.values(), sep="\t", file=file)

    thread = threading.Thread(target=run, daemon=True)
    thread.start()
    try:
        yield samples
    finally:
        stop.set()
        thread.join()


def evaluate(samples: list[Sample]) -> tuple[str, list[str]]:
    """Returns a table of the medians of the last three quarters, and the failures."""
    if len(samples) < QUARTERS:
        return "", ["the run was too short"]
    quarters = [samples[len(samples) * i // QUARTERS:len(samples) * (i + 1) // QUARTERS] for i in range(1, QUARTERS)]
    lasting = sorted(quarters[0][0].keys() & samples[-1].keys())
    medians = {(process, unit): [statistics.median(sample[process][unit] for sample in quarter if process in sample) for quarter in quarters]
               for process in lasting for unit in ABSOLUTE_TOLERANCE}
    replicas = [process for process in lasting if " group " in process[0]]
    lines, failures = [], []
    for process in lasting:
        cells = []
        for unit, tolerance in ABSOLUTE_TOLERANCE.items():
            cells.append("".join(f"{median:5.0f}" for median in medians[process, unit]) + f" {unit}")
            before, after = medians[process, unit][-2:]
            if unit == "files" and process in replicas:  # the clients' connections follow the leadership
                before = max(medians[replica, unit][-2] for replica in replicas)
            if after > before * (1 + RELATIVE_TOLERANCE) + tolerance:
                failures.append(f"{process[0]} grew from {before:.0f} to {after:.0f} {unit}")
        lines.append(f"{process[0]:<20}" + "   ".join(cells))
    return "\n".join(lines), failures if lines else ["no process ran long enough; choose faults that restart fewer"]
