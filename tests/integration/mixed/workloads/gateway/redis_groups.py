"""A consumer group on a Redis stream."""
from __future__ import annotations

import random
import time

from cluster import PATIENCE_S, expect
from gateways import Connection
from keys import key_in
from redis_messages import BLOCK_S, message, number_of
from redis_workload import RedisWorkload, check_sequence, new_write, recording
from workload import Image, Write


class RedisGroups(RedisWorkload):
    """An entry is delivered as new once. It then stays pending until a transaction acknowledges and deletes it."""

    name = "redis-groups"
    KEY = key_in(6, "tasks:", "")
    PENDING_MIN = 100  # so that the pending entries need pages
    CREATE = "return redis.call('EXISTS', KEYS[1]) == 1 or redis.call('XGROUP', 'CREATE', KEYS[1], 'g', 0, 'MKSTREAM')"

    def set_up(self) -> None:
        self.created = Write()
        self.added: list[Write] = []
        self.delivered: dict[int, Write] = {}
        self.acknowledged: dict[int, list[Write]] = {}

    def exercise(self, rng: random.Random, one: Connection, other: Connection) -> bool:
        if not self.added:
            self.created = Write()
            with recording(self.created):
                one("EVAL", self.CREATE, 1, self.KEY)
        other.send("XREADGROUP", "GROUP", "g", rng.randrange(5), "BLOCK", int(PATIENCE_S * 1000), "STREAMS", self.KEY, ">")
        time.sleep(rng.uniform(0, BLOCK_S))
        numbers = range(len(self.added), max(len(self.added), self.PENDING_MIN) + rng.randint(1, 10))
        with recording(*(new_write(self.added) for _ in numbers)):
            one.transaction(*(("XADD", self.KEY, "*", "message", message(number)) for number in numbers))
        with recording(read := Write()):
            reply = other.read()
        # An earlier read with an unknown outcome can have taken the entries.
        expect(reply or not one("XREADGROUP", "GROUP", "g", "late", "STREAMS", self.KEY, ">"), "XREADGROUP missed new entries")
        for _, fields in reply[0][1] if reply else []:
            expect(self.delivered.setdefault(number_of(fields[1]), read) is read, f"{fields[1]!r} was delivered twice")
        if (excess := one("XPENDING", self.KEY, "g")[0] - self.PENDING_MIN) > 0:
            self.acknowledge(one, other, excess)
        return reply is not None

    def acknowledge(self, one: Connection, other: Connection, count: int) -> None:
        _, entries, deleted = one("XAUTOCLAIM", self.KEY, "g", "finisher", 0, 0, "COUNT", count)
        expect(entries and not deleted, f"XAUTOCLAIM returned {len(entries)} entries, and {deleted} as deleted")
        ids = [entry[0] for entry in entries]
        with recording(*(new_write(self.acknowledged.setdefault(number_of(fields[1]), [])) for _, fields in entries)):
            counts = other.transaction(("XACK", self.KEY, "g", *ids), ("XDEL", self.KEY, *ids))
        expect(counts[0] == counts[1], f"XACK and XDEL returned {counts}")

    def audit(self, connection: Connection, window: Image) -> None:
        if not self.created.required_in(window):
            return
        entries, pending, summary, [group] = connection.transaction(
            ("XRANGE", self.KEY, "-", "+"), ("XPENDING", self.KEY, "g", "-", "+", 10**9), ("XPENDING", self.KEY, "g"),
            ("XINFO", "GROUPS", self.KEY))
        ids, numbers = [entry[0] for entry in entries], [number_of(fields[1]) for _, fields in entries]
        read_count = ids.index(group[7]) + 1 if group[7] in ids else 0
        expect([entry[0] for entry in pending] == ids[:read_count], f"the pending entries are not those up to {group[7]!r}")
        expect(sum(int(count) for _, count in summary[3] or []) == read_count, f"the owners' counts are wrong: {summary}")
        for number in check_sequence(self.KEY, numbers, self.added, window):
            expect(any(write.possible_in(window) for write in self.acknowledged.get(number, [])), f"entry {number} is lost")
        for number in numbers:
            expect(not any(write.required_in(window) for write in self.acknowledged.get(number, [])), f"entry {number} is back")
        for number in numbers[read_count:]:
            expect(not self.delivered.get(number, Write()).required_in(window), f"the delivery of entry {number} is lost")
