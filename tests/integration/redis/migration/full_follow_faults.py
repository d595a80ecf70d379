"""Follows real sources through a seeded series of faults. SHARDKV_SEED selects another series.

The source must behave as it does without an import, and exit code 0 must mean equal data."""
import os
import random
import unittest

from cluster import wait_until
from dataset import run_all
from following import PROMPT, FollowTest, info, random_writes
from redis_gateway import Error, Redis, free_ports

SEED = int(os.environ.get("SHARDKV_SEED", "1"))
FLAGS = ("--repl-backlog-size", "32mb", "--shutdown-timeout", "3600")


class Faults(FollowTest):
    def run_faults(self, faults):
        """Each fault occurs once, in a random order, and the import may be down during it."""
        print(f"SHARDKV_SEED={SEED}", flush=True)
        self.follower = self.follow()
        try:
            for fault in self.rng.sample(faults, len(faults)):
                self.run_fault(fault)
        except AssertionError:
            print(self.follower.log.read_text())
            raise
        self.follower.cut_over()
        self.assert_copied(*self.primaries())

    def run_fault(self, fault):
        self.write()
        if fault.__name__ == "restart":  # while it copies a key again, the import cannot tell that a restart has lost nothing
            self.sync(*self.primaries())
        is_down = self.rng.random() < 0.25
        print(fault.__name__, "without the import" * is_down, flush=True)
        if is_down:
            self.follower.kill()
        fault()
        self.write()
        if is_down:
            self.follower.kill()
            self.follower = self.follow()
        self.sync(*self.primaries())


class Standalone(Faults):
    """The import follows one server, whichever role that has."""

    def check(self, version):
        self.rng = random.Random(f"{SEED}{version}")
        self.start_source(*FLAGS, version=version)
        self.primary, self.replica = (self.redis, self.source), self.start_replica(self.redis, *FLAGS, version=version)
        self.run_faults([self.fail_over, self.fail_over, self.restart, self.lose_replica, self.use_large_keys])

    def primaries(self):
        return [self.primary[1]]

    def await_replica(self):
        self.assertEqual(self.primary[1].pipeline([("INCR", "waits"), ("WAIT", 1, 80_000), ("WAIT", 2, 200)])[1:], [1, 1])

    def write(self):
        self.primary[1].pipeline(random_writes(self.rng, 200))
        self.await_replica()

    def fail_over(self):
        self.assertEqual(self.primary[1]("FAILOVER"), "OK")
        self.primary, self.replica = self.replica, self.primary
        wait_until(lambda: self.primary[1]("SET", "promoted", 1) == "OK", "the replica is promoted")
        wait_until(lambda: info(self.replica[1], "replication").get("master_link_status") == "up", "the old primary follows")

    def shut_down(self, server):
        with server.client() as client:  # Redis 8.8 crashes if this connection has had a WAIT with a timeout
            client.send("SHUTDOWN", "SAVE")
            self.assertEqual(server.process.wait(60), 0)

    def start_again(self, server, *flags):
        server.command = [*server.command[:server.command.index(PROMPT[0])], *PROMPT, *FLAGS, *flags]
        server.start()
        client = self.enterContext(server.client())
        wait_until(lambda: client("PING") == "PONG", "the server has loaded its data")
        return server, client

    def restart(self):
        self.shut_down(self.primary[0])
        self.primary = self.start_again(self.primary[0])

    def lose_replica(self):
        (server, _), (primary, source) = self.replica, self.primary
        run_all(source, [("CONFIG", "SET", "min-replicas-to-write", 1)])
        self.shut_down(server)
        wait_until(lambda: "NOREPLICAS" in str(source("INCR", "unsafe")), "the source refuses writes")
        self.replica = self.start_again(server, "--replicaof", "127.0.0.1", str(primary.port))
        wait_until(lambda: isinstance(source("INCR", "unsafe"), int), "the source accepts writes")
        run_all(source, [("CONFIG", "SET", "min-replicas-to-write", 0)])

    def use_large_keys(self):
        source = self.primary[1]
        for _ in range(340):
            source("SADD", "staging", self.rng.randbytes(100_000))
        run_all(source, [("RESTORE", "restored", 0, source("DUMP", "staging")), ("SADD", "restored", 1), ("DEL", "staging"),
                         self.rng.choice([("RENAME", "restored", "live"), ("COPY", "restored", "live"), ("MOVE", "restored", 1),
                                          ("SUNIONSTORE", "live", "restored", "set1")]), ("SADD", "live", 2)])

    def test_redis_7(self):
        self.check(None)

    def test_redis_8(self):
        self.check("8.8")

    def test_valkey(self):
        self.check("valkey")


class Clustered(Faults):
    """The tag {06S} stays on the first node, and {a} on the second."""

    TAGS = "bcde"

    def check(self, version):
        self.rng, self.version, buses = random.Random(f"{SEED}{version}"), version, free_ports(3)
        servers = [self.enterContext(Redis(*PROMPT, *FLAGS, "--cluster-enabled", "yes", "--cluster-port", str(bus), version=version)) for bus in buses]
        self.one, self.two, self.spare = nodes = [self.enterContext(server.client()) for server in servers]
        self.one("CLUSTER", "ADDSLOTSRANGE", 0, 8191)
        self.two("CLUSTER", "ADDSLOTSRANGE", 8192, 16383)
        for node, peer in ((self.two, 0), (self.spare, 0), (self.spare, 1)):
            node("CLUSTER", "MEET", "127.0.0.1", servers[peer].port, buses[peer])
        wait_until(lambda: self.spare("CLUSTER", "REPLICATE", self.one("CLUSTER", "MYID")) == "OK", "the replica joins")
        wait_until(lambda: all(b"state:ok" in node("CLUSTER", "INFO") for node in nodes), "the cluster is up")
        self.redis, self.tags = servers[1], self.rng.sample(self.TAGS, 4)
        self.run_faults([self.migrate, self.cancel, self.cancel_during_snapshot, self.fail_over])

    def primaries(self):
        return [self.one, self.two]

    def write(self):
        """The node that lacks a key's slot refuses it. TTLs hide missing keys from a count."""
        commands = [("SET", f"{{{tag}}}{number}", self.rng.randbytes(2000), "EX", 9000) for tag in self.TAGS for number in range(150)]
        for node in self.primaries():
            node.pipeline([*commands, *(("INCR", f"{{{tag}}}") for tag in self.TAGS)])
        self.assertEqual(self.one.pipeline([("INCR", "{06S}"), ("WAIT", 1, 80_000), ("WAIT", 2, 200)])[1:], [1, 1])

    def start_migration(self, delay_us):
        key = f"{{{self.tags.pop()}}}"
        old, new = self.primaries()[::-1 if isinstance(self.one("GET", key), Error) else 1]
        slot = old("CLUSTER", "KEYSLOT", key)
        old("CONFIG", "SET", "rdb-key-save-delay", delay_us)
        if self.version == "valkey":
            run_all(old, [("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", new("CLUSTER", "MYID"))])
        else:
            run_all(new, [("CLUSTER", "MIGRATION", "IMPORT", slot, slot)])
        return key, old, new

    def migrate(self):
        key, _, new = self.start_migration(0)
        wait_until(lambda: not isinstance(new("GET", key), Error), "the slot has moved")
        wait_until(lambda: len({str(sorted(s[:2] + [s[2][1]] for s in node("CLUSTER", "SLOTS"))) for node in (self.one, self.two, self.spare)}) == 1,
                   "all nodes agree")

    def cancel(self, meanwhile=lambda new: None):
        offsets = {node: int(info(node, "replication")["master_repl_offset"]) for node in self.primaries()}
        key, old, new = self.start_migration(200_000)
        wait_until(lambda: int(info(new, "replication")["master_repl_offset"]) > offsets[new] + 10_000, "some keys have arrived")
        old("CONFIG", "SET", "rdb-key-save-delay", 0)
        meanwhile(new)
        if self.version == "valkey":
            run_all(old, [("CLUSTER", "CANCELSLOTMIGRATIONS")])
        else:
            self.assertEqual(new("CLUSTER", "MIGRATION", "CANCEL", "ALL"), 1)
        wait_until(lambda: info(old, "persistence")["current_fork_perc"] == "0.00", "the migration's child exits")
        self.assertNotIsInstance(old("GET", key), Error)

    def cancel_during_snapshot(self):
        def force_snapshot(new):
            self.follower.kill()
            new("CONFIG", "SET", "repl-backlog-size", "16kb")
            for _ in range(100):
                new("SET", "{06S}filler" if new is self.one else "{a}filler", b"x" * 10_000)
            self.follower = self.follow()
            self.assertIn("loading a snapshot", self.follower.log.read_text())
            new("CONFIG", "SET", "repl-backlog-size", "32mb")

        self.cancel(force_snapshot)

    def fail_over(self):
        run_all(self.spare, [("CLUSTER", "FAILOVER")])
        self.one, self.spare = self.spare, self.one
        wait_until(lambda: self.one("SET", "{06S}promoted", 1) == "OK", "the replica is promoted")
        wait_until(lambda: info(self.spare, "replication").get("master_link_status") == "up", "the old primary follows")
        wait_until(lambda: self.one("CLUSTER", "MYID") in [slots[2][2] for slots in self.two("CLUSTER", "SLOTS")], "all nodes agree")

    def test_redis_8(self):
        self.check("8.8")

    def test_valkey(self):
        self.check("valkey")


if __name__ == "__main__":
    unittest.main()
