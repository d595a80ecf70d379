"""The bank of point_in_time_test.sh. An account is a ledger: a transfer appends "ID:AMOUNT;" to two accounts.

point_in_time.py transfer SHARDCTL WORK    transfers while WORK/running exists; logs to WORK/transfers
point_in_time.py choose WORK FROM TO       prints times, in Unix ms, at which a transfer was half applied
point_in_time.py check WORK TIME LATEST    checks the export in WORK/restored against the printed times
point_in_time.py uncertainty WORK          prints by how many ms the journal's clock samples may misdate a change
"""

import collections
import concurrent.futures
import json
import pathlib
import random
import struct
import subprocess
import sys
import time

ACCOUNTS = 16
WRITERS = 3


def now_ms():
    return time.time_ns() // 1_000_000


def transfer(shardctl, work):
    def writer(number):
        rng = random.Random(number)
        for count in range(20000):
            if not (work / "running").exists():
                return
            name, amount = f"{number}.{count}", rng.randint(1, 10**6)
            source, target = rng.sample(range(ACCOUNTS), 2)
            steps = [f"append account{source} {name}:{-amount};", f"append account{target} {name}:{amount};"]
            sent = now_ms()
            result = subprocess.run([shardctl, "txn", "--timeout=20s", *steps], capture_output=True, check=False)
            with open(work / "transfers", "a") as log:
                log.write(json.dumps([name, sent, now_ms() if result.returncode == 0 else None]) + "\n")

    with concurrent.futures.ThreadPoolExecutor(WRITERS) as pool:
        list(pool.map(writer, range(WRITERS)))


def journal_items(path):
    """Yields (kind, number, time, value) for each item; backup/files/journal_file.h has the format."""
    data = path.read_bytes()

    def varint():
        nonlocal at
        number = shift = 0
        while True:
            at += 1
            number |= (data[at - 1] & 127) << shift
            shift += 7
            if data[at - 1] < 128:
                return number

    def sized():
        nonlocal at
        size = varint()
        at += size
        return data[at - size : at]

    at = 20 + int.from_bytes(data[12:16], "little")
    while at + 12 <= len(data):
        size, count = struct.unpack_from("<II", data, at)
        at += 12
        if at + size > len(data):
            return
        for _ in range(count):
            kind = data[at]
            at += 1
            _shard, number, time_ms, value = varint(), varint(), varint(), b""
            if kind <= 3:
                _ttl, _key, value = varint(), sized(), sized()
            yield kind, number, time_ms, value.decode(errors="replace")


def uncertainty_ms(work):
    """The width of the widest clock sample, rounded up."""
    whole, field, earliest, latest = 8, 1, 4, 5
    fields = collections.defaultdict(list)
    for path in (work / "backup" / "journal").glob("*.log"):
        for kind, number, name, _ in journal_items(path):
            if kind == whole and number & 3 == field:
                fields[name].append(number >> 2)
    return max(to_us - from_us for from_us, to_us in zip(fields[earliest], fields[latest], strict=True)) // 1000 + 1


def choose(work, from_ms, to_ms):
    times = collections.defaultdict(list)
    for path in (work / "backup" / "journal").glob("*.log"):
        for _, _, time_ms, ledger in journal_items(path):
            if ledger:
                times[ledger.split(";")[-2].split(":")[0]].append(time_ms)
    slowest = sorted((max(t) - min(t), min(t)) for t in times.values() if from_ms <= min(t) <= to_ms)[-3:]
    assert slowest, "the journal has no transfer of that time"
    print(*(began for _, began in slowest))


def check(work, until_ms, latest_ms):
    amounts = collections.defaultdict(list)
    for line in (work / "restored").read_text().splitlines():
        for entry in json.loads(line)["value"].split(";")[:-1]:
            name, amount = entry.split(":")
            amounts[name].append(int(amount))
    total = sum(map(sum, amounts.values()))
    assert total == 0, f"the total is {total}; split: {[n for n, a in amounts.items() if len(a) != 2]}"
    for line in (work / "transfers").read_text().splitlines():
        name, sent, acknowledged = json.loads(line)
        if acknowledged is not None and acknowledged < until_ms:
            assert name in amounts, f"{name} was acknowledged {until_ms - acknowledged} ms before, and is missing"
        if sent > latest_ms:
            assert name not in amounts, f"{name} was sent {sent - until_ms} ms later, and is there"
    print(f"{len(amounts)} whole transfers at {until_ms}")


if __name__ == "__main__":
    command, *arguments = sys.argv[1:]
    if command == "transfer":
        transfer(arguments[0], pathlib.Path(arguments[1]))
    elif command == "uncertainty":
        print(uncertainty_ms(pathlib.Path(arguments[0])))
    else:
        {"choose": choose, "check": check}[command](pathlib.Path(arguments[0]), *map(int, arguments[1:]))
