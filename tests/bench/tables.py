#!/usr/bin/env python3
"""The arithmetic of the shell scripts in tests/bench: medians and spreads of raw results, and small questions about JSON.

    tables.py scale RAW MODE        the tables of scale.sh
    tables.py leader GROUP          id of the group's leader, from `shardctl status --json` on standard input
    tables.py term GROUP            its term
    tables.py caught-up GROUP       ends with 0 when every replica has applied what its leader has committed
    tables.py served SINCE LOG...   the seconds from the first job that was begun since that moment until its group, whose
                                    logs these are, served all that it copied
    tables.py move WHAT MIB MEMORY SECONDS
                                    a line of move.sh, from two results on standard input; 0 seconds: the event's
    tables.py beside TITLE          a line of its second table, from the first of them
    tables.py versions BUILD...     the table of versions.sh, from its results on standard input
"""

import datetime
import json
import statistics
import sys


def read(path):
    """{(size, row, system): [result, ...]} and the machine's facts."""
    results, machine = {}, None
    with open(path, encoding="utf-8") as file:
        for line in file:
            result = json.loads(line)
            results.setdefault(tuple(result["label"].split("/")), []).append(result)
            machine = machine or result.get("machine")
    return results, machine


def figures(results, path):
    """The row's figure in each result that has one. A run that failed, or an event that did, has none."""
    found = []
    for result in results:
        event = result.get("event")
        if result.get("failed") or (event and (not event["ran"] or event["status"] != 0)):
            continue
        value = result
        for name in path:
            value = value[name]
        if value > 0:
            found.append(value)
    return found


def scale(path, mode):
    results, machine = read(path)
    print(f"{machine['date'][:10]}, {mode} run: {machine['processors']} x {machine['processor']}, "
          f"{machine['memory_bytes'] / 2**30:.0f} GiB, load average after the benchmark's setup {machine['load_average']:.2f}. "
          f"128-byte values; rounds: {len(results['groups', '1', 'put-1'])}.\n")
    print("| | put, 1 in flight, p50 | put, 256 | put, 1000 | p99 at 1000 | get, 256 | get, 1000 |")
    print("|---|---:|---:|---:|---:|---:|---:|")
    titles = {"groups": "groups", "shards": "shards", "keys": "keys", "cached": "keys, `--row-cache-size=2GiB`"}
    for part, title in titles.items():
        for what in dict.fromkeys(label[1] for label in results if label[0] == part):
            def median(name, *path, part=part, what=what):
                return statistics.median(figures(results[part, what, name], path))
            rates = [f"{median(name, 'per_second'):,.0f}" for name in ("put-256", "put-1000", "get-256", "get-1000")]
            print(f"| {int(what):,} {title.removesuffix('s') if what == '1' else title} | {median('put-1', 'latency', 'p50_ns') / 1e6:.2f} ms | {rates[0]} op/s | "
                  f"{rates[1]} op/s | {median('put-1000', 'latency', 'p99_ns') / 1e6:.1f} ms | {rates[2]} op/s | "
                  f"{rates[3]} op/s |")
    print("\n| memory of one replica | leader | largest follower |")
    print("|---|---:|---:|")
    for label, (line, *_) in results.items():
        if label[0] == "memory":
            print(f"| {label[1]} | {line['leader_kib'] / 1024:.0f} MiB | {line['follower_kib'] / 1024:.0f} MiB |")
    count = results["elections", "count"][0]
    full = results["elections", "put-1000"][0]
    print(f"\nElections in {count['seconds']} s of full load ({full['per_second']:,.0f} puts per second): "
          f"{count['elections']}.")
    down, back = results["down", "put-256"][0], results["down", "catch-up"][0]
    print(f"With a follower down, 256 in flight: {down['per_second']:,.0f} puts per second, {back['elections']} elections; "
          f"it caught up {back['seconds']:.1f} s after its restart.")


def find_leader(status, group):
    for entry in status["groups"]:
        if entry["id"] == group:
            for replica in entry["replicas"]:
                if replica.get("role") == "leader":
                    return replica["id"]
    return None


def replicas_of(status, group):
    return next(entry["replicas"] for entry in status["groups"] if entry["id"] == group)


def is_caught_up(replicas):
    leaders = [one for one in replicas if one.get("role") == "leader"]
    return bool(leaders) and all(one.get("applied", -1) >= leaders[0]["commit"] for one in replicas)


def served(since, logs):
    """What a move's source deletes afterwards is not part of it."""
    begun, ended = [], []
    for log in logs:
        with open(log, encoding="utf-8") as lines:
            for line in lines:
                words = line.split(" ", 5)
                if words[0] >= since and "job.begun" in words:
                    begun.append(words[0])
                elif words[0] >= since and "move.taken_over" in words:
                    ended.append(words[0])
    if not ended:
        sys.exit("no shard has arrived")
    first, last = (datetime.datetime.fromisoformat(text.rstrip("Z")) for text in (min(begun), max(ended)))
    print(f"{(last - first).total_seconds():.2f}")


def check_event(result):
    event = result.get("event")
    if event and (not event["ran"] or event["status"] != 0 or event["took_ns"] == 0):
        sys.exit("the command failed, or took longer than the load")
    return event


def move_line(what, mib, memory, seconds, result, aside):
    """So many MiB were loaded or moved as the event, or stayed."""
    outcomes, event = result["outcomes"], check_event(result)
    seconds = seconds or (event["took_ns"] / 1e9 if event else 0)
    took, rate = (f"{seconds:.2f}", f"{mib * 1.048576 / seconds:.1f}") if event else ("-", "-")
    longest = [result[kind]["max_ns"] / 1e6 for kind in ("put", "get")] + [aside["latency"]["max_ns"] / 1e6]
    print(f"{mib:8} {what:20} {took:>8} {rate:>7} {longest[0]:9.1f} {longest[1]:9.1f} {longest[2]:9.1f} "
          f"{outcomes['not_done'] + outcomes['unknown']:7} {memory:11}")


def beside_line(title, result):
    check_event(result)
    latency, outcomes = result["latency"], result["outcomes"]
    times = " ".join(f"{latency[name] / 1e6:9.1f}" for name in ("p50_ns", "p99_ns", "max_ns"))
    print(f"{title:40} {times} {outcomes['not_done'] + outcomes['unknown']:7}")


def versions(builds):
    """Each build after the first also as a multiple of the first in the same round."""
    rates, costs = {}, {}
    for line in sys.stdin:
        one = json.loads(line)
        done = one["result"]["outcomes"]["done"]
        rates.setdefault(one["row"], {}).setdefault(one["build"], []).append(one["result"]["per_second"])
        costs.setdefault(one["row"], {}).setdefault(one["build"], []).append(one["cost"] / done)

    def marks(values, form):
        quarters = statistics.quantiles(values, n=4) if len(values) > 1 else values * 3
        return " .. ".join(form(one) for one in quarters)

    for title, found, form in (("operations a second", rates, "{:,.0f}".format),
                               ("leader, µs an operation", costs, "{:.2f}".format)):
        print(f"\n| {title} | build | quarter .. median .. three quarters | times the first |\n|---|---|---|---|")
        for row, by_build in found.items():
            for build, values in by_build.items():
                ratios = [value / first for value, first in zip(values, by_build[0])]
                print(f"| {row} | {builds[build]} | {marks(values, form)} |",
                      marks(ratios, "{:.2f}".format) if build > 0 else "", "|")


def main(arguments):
    match arguments:
        case ["served", since, *logs]:
            served(since, logs)
        case ["move", what, mib, memory, seconds]:
            move_line(what, int(mib), int(memory), float(seconds), *map(json.loads, sys.stdin))
        case ["beside", title]:
            beside_line(title, json.loads(sys.stdin.readline()))
        case ["scale", raw, mode]:
            scale(raw, mode)
        case ["term", group]:
            print(max(one.get("term", 0) for one in replicas_of(json.load(sys.stdin), int(group))))
        case ["caught-up", group]:
            sys.exit(not is_caught_up(replicas_of(json.load(sys.stdin), int(group))))
        case ["leader", group]:
            found = find_leader(json.load(sys.stdin), int(group))
            if found is None:
                sys.exit(1)
            print(found)
        case ["versions", *builds]:
            versions(builds)
        case _:
            sys.exit(__doc__)


main(sys.argv[1:])
