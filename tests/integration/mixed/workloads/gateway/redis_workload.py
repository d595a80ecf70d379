"""The base class of the workloads that use the Redis gateways, and the checks that they share."""
# These workloads use two gateways, with TLS and AUTH. An error reply means that a command was not executed, and a closed
# connection means an unknown outcome. With --old, the gateways start after the upgrade is finalized.
#
#   redis-activity       MONITOR shows a command once although a conflict repeats it; the IDs in SLOWLOG are distinct and
#                        ordered
#   redis-caching        a write through either gateway invalidates the value that a client has cached
#   redis-counters       concurrent INCR commands through both gateways count once and return distinct values
#   redis-dumps          DUMP and RESTORE copy a sorted set of several pages atomically
#   redis-export         redis-server loads an export that was taken during transfers; its balances match its log of
#                        transfers
#   redis-field-ttls     hash fields expire on time and do not reappear; a distant deadline is kept
#   redis-functions      a library and a key that one transaction wrote agree; a call sees no variables of an earlier one
#   redis-groups         a consumer group delivers each entry once, and keeps it pending until XACK
#   redis-import         a batch of the importer that is sent to both gateways runs once, with its checkpoint
#   redis-key-counts     DBSIZE and INFO keyspace are correct after writes, and so is DBSIZE inside MULTI
#   redis-large          an MSET of 1,100 keys, and one of a 4.4 MB value and a small key, are atomic and in order
#   redis-notifications  a key's events, including its expiry, arrive once and in order
#   redis-pipelines      a pipeline's writes to several shards become visible in order; RENAME and merged MSETs are atomic
#   redis-pubsub         a connected subscriber receives each message once and in order
#   redis-queue          jobs pass through a list of several pages, LMOVE and BLPOP once and in order
#   redis-ranking        a large sorted set, a hash and separate keys agree after small changes, as read by a script's
#                        loop
#   redis-streams        blocking XREAD and XRANGE return each entry once and in order
#   redis-transfers      cross-shard transfers with WATCH and MULTI, or in Lua, preserve the total that MGET reads
#   redis-ttls           a hash expires on time although it is updated, and does not reappear
#   redis-visits         a HyperLogLog and a geospatial index contain each visit
#
# Each restored backup gets a gateway of its own, through which every workload with an audit method checks its data.
#
# This shared state is taken:
#
#   databases 12 and 13  redis-key-counts
#   notify-keyspace-events, which is Klx in all databases
#                        redis-notifications
#   the function library mixed
#                        redis-functions
#   the importer's checkpoints
#                        redis-import

from __future__ import annotations

import contextlib
import math
import random
from collections.abc import Iterator

from cluster import PATIENCE_S, Shardctl, Violation, expect, holds_within
from gateways import Connection, Disconnected, Refused
from workload import Image, Outcome, Round, Workload, Write, now

import shardkv


@contextlib.contextmanager
def recording(*writes: Write) -> Iterator[None]:
    """Records the outcome of the command in the block."""
    for write in writes:
        write.sent = min(write.sent, now())
    try:
        yield
    except Refused:
        for write in writes:
            write.outcome = Outcome.NOT_DONE
        raise
    for write in writes:
        if write.outcome == Outcome.UNKNOWN:
            write.outcome, write.acknowledged = Outcome.DONE, now()


def new_write(writes: list[Write]) -> Write:
    write = Write()
    writes.append(write)
    return write


def from_now() -> Image:
    """The time window of a read that starts now."""
    return Image("a read", {}, now(), math.inf, True)


def check_count(what: str, count: int, writes: list[Write], window: Image) -> None:
    least, most = sum(write.required_in(window) for write in writes), sum(write.possible_in(window) for write in writes)
    expect(least <= count <= most, f"{what} is {count}, but {least} to {most} increments were executed")


def check_sequence(what: str, numbers: list[int], writes: list[Write], window: Image) -> set[int]:
    """`numbers` are indexes of one thread's `writes`. Returns the acknowledged ones that are missing."""
    expect(len(set(numbers)) == len(numbers), f"{what} has duplicates: {numbers[-100:]}")
    impossible = [number for number in numbers if not writes[number].possible_in(window)]
    expect(not impossible, f"{what} has {impossible}, which were refused or sent later")
    done = [number for number in numbers if writes[number].outcome == Outcome.DONE]
    expect(done == sorted(done), f"{what} is out of order: {done[-100:]}")
    return {number for number, write in enumerate(writes) if write.required_in(window)} - set(numbers)


class RedisWorkload(Workload):
    """Keys stay out of SHARD_WITHOUT_TTLS, because a gateway also writes expiring rows of its own."""

    pause_s = 0.25
    whole_step_is_active = False
    audit_share = 0.1  # of the steps

    def __init__(self, round_: Round, db: shardkv.Client) -> None:
        super().__init__(round_, db)
        assert round_.gateways is not None
        self.gateways = round_.gateways
        self._connections: list[list[Connection]] = [[] for _ in range(self.threads)]

    def exercise(self, rng: random.Random, one: Connection, other: Connection) -> bool:
        """One step. The connections go to different gateways, unless one gateway is down."""
        raise NotImplementedError

    def audit(self, connection: Connection, window: Image) -> None:
        """Checks the stored data, which dates from `window`. Also called on other threads, for restored backups."""

    def step(self, rng: random.Random, thread: int) -> bool:
        if not self.gateways.started.is_set():
            return False
        try:
            with self.active():
                one, other = rng.sample(self._connect(thread), 2)
                checked = self.exercise(rng, one, other)
                if rng.random() < self.audit_share:
                    self.audit(other, from_now())
                return checked
        except (Refused, Disconnected) as error:
            self.last_error = error
            self.round.count(f"Redis clients {type(error).__name__.lower()}")
            self._disconnect(thread)  # replies may be outstanding
            return False

    def _connect(self, thread: int) -> list[Connection]:
        connections, pair = self._connections[thread], self.gateways.pair
        wanted = [gateway if gateway.process else pair[0] for gateway in pair]
        if [connection.gateway for connection in connections] != wanted:
            self._disconnect(thread)
            for gateway in wanted:
                connections.append(self.gateways.connect(gateway))
                connections[-1].may_fail = self.round.timed  # otherwise the gateway's timeout outlasts every fault
        return connections

    def _disconnect(self, thread: int) -> None:
        while self._connections[thread]:
            self._connections[thread].pop().close()

    def finish(self) -> None:
        def audited() -> bool:
            with contextlib.suppress(Refused, Disconnected), self.gateways.connect(self.gateways.pair[1]) as connection:
                self.audit(connection, from_now())
                return True
            return False

        expect(holds_within(audited, PATIENCE_S), "the final audit keeps failing")

    def close(self) -> None:
        for thread in range(self.threads):
            self._disconnect(thread)


def audit_restored(round_: Round, ctl: Shardctl, window: Image) -> None:
    """Reads a restored cluster through a gateway of its own, with the token from the backup."""
    if round_.gateways is None or window.began < round_.upgraded_since:
        return
    with round_.gateways.connect_to_restored(ctl) as connection:
        try:
            for workload in list(round_.workloads.values()):
                if isinstance(workload, RedisWorkload):
                    workload.audit(connection, window)
        except Violation as error:
            raise Violation(f"{window.source}: {error}") from None
    round_.count("Redis audits of backups")
