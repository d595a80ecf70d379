"""Imports from other versions and from a Redis Cluster, and a cut-over into secure nodes and back."""
import random
import subprocess
import time
import unittest

from cluster import wait_until
from dataset import EXPIRY_MS, differing_keys, run_all
from following import (
    LIBRARY,
    PROGRAM,
    PROMPT,
    Follower,
    FollowTest,
    address,
    await_replay,
    contents,
    info,
    random_writes,
    writing,
)
from node_gateway import NodeGatewayTest
from redis_gateway import Error, Redis, free_ports


class Versions(FollowTest):
    def test_newer_versions(self):
        for version in ("7.2", "7.4", "8.8", "valkey"):
            with self.subTest(version):
                self.start_source(version=version)
                self.source.pipeline(random_writes(random.Random(1), 500))
                self.target("IMPORT", "RESET")
                follower = self.follow("--replace")
                self.source.pipeline([*random_writes(random.Random(2), 3000), ("HSET", "lag", "a", 1, "b", 1), ("HEXPIRE", "lag", 4, "FIELDS", 1, "a")])
                self.sync()
                follower.kill()
                if self.source("HPERSIST", "lag", "FIELDS", 1, "a") == [1]:
                    wait_until(lambda: self.target("HGET", "lag", "a") is None, "the deadline")
                self.assertNotIn("snapshot", self.follow().cut_over())
                self.assert_copied()
                self.run_import(0, "--passes=0")
                self.target("HEXPIRE", "lag", 9000, "FIELDS", 1, "b")
                self.run_import(1, "--passes=0")

    def test_streams_of_redis_8_and_what_is_left_out(self):
        self.start_source(version="8.8")

        def write(commands):
            self.assertEqual([reply for reply in self.source.pipeline(commands) if isinstance(reply, Error)], [])

        def write_stream(key):
            write([*(("XADD", key, number, "f", 1) for number in range(1, 7)), ("XGROUP", "CREATE", key, "g", 0),
                   ("XREADGROUP", "GROUP", "g", "c", "STREAMS", key, ">"), ("XNACK", key, "g", "FAIL", "IDS", 1, 1),
                   ("XACKDEL", key, "g", "IDS", 1, 2), ("XDELEX", key, "DELREF", "IDS", 1, 3), ("XDELEX", key, "IDS", 1, 4),
                   ("XCFGSET", key, "IDMP-MAXSIZE", 9)])

        def write_foreign(prefix):
            write([("ARSET", f"{prefix}-array", 0, "a", 1, 3.5, "x" * 30), ("ARINSERT", f"{prefix}-array", "b"),
                   ("VADD", f"{prefix}-vectors", "VALUES", 2, 1, 1, "e"), ("XADD", f"{prefix}-once", "IDMP", "p", "m", "*", "f", 1)])

        write_stream("loaded")
        follower = self.follow()
        write_stream("replayed")
        self.assertEqual(follower.cut_over().count("snapshot"), 1)
        self.assert_copied()
        self.target("IMPORT", "RESET")
        write_foreign("loaded")
        follower = self.follow("--replace")
        write_foreign("replayed")
        output = follower.cut_over(1)
        for prefix in ("loaded", "replayed"):
            for text in ('-array": not copied', '-vectors": not copied', '-once": the stream is copied without'):
                self.assertIn(prefix + text, output)
            self.assertEqual(self.target("XLEN", f"{prefix}-once"), 1)

    def test_distant_field_deadlines_of_valkey(self):
        self.start_source(version="valkey")
        follower = self.follow()
        self.source.pipeline([("HSETEX", "h", "PXAT", 2**47, "FIELDS", 2, "a", 1, "b", 1), ("HPEXPIREAT", "h", 2**60, "FIELDS", 1, "b")])
        follower.cut_over()
        self.assertEqual(self.target("HPEXPIRETIME", "h", "FIELDS", 2, "a", "b"), [2**47, 2**48 - 1])

    def test_relative_ttls_of_redis_6_do_not_grow_with_the_lag(self):
        self.start_source(version="6.2")
        self.source.pipeline(random_writes(random.Random(1), 500))
        self.follow().kill()
        self.source.pipeline(random_writes(random.Random(2), 3000))
        time.sleep(2)  # beyond the tolerance of the comparison
        self.follow().cut_over()
        self.assert_copied(expiry=lambda client, key: client("TTL", key) > 0)
        self.run_import(0, "--passes=0")

    def test_expiry_does_not_prevent_the_cut_over_but_writes_do(self):
        self.start_source(version="7.4")
        with writing(self.redis):
            self.assertRegex(self.follow("--passes=2").cut_over(1), "key .*: it keeps changing\n.*still write")
        follower = self.follow()
        for ms in range(50, 30_000, 50):
            self.source.pipeline([("SET", ms, 1, "PX", ms), ("HSET", "brief", ms, 1), ("HPEXPIRE", "brief", ms, "FIELDS", 1, ms)])
        follower.cut_over()


class LargeValues(FollowTest):
    def test_each_type_arrives_in_pieces(self):
        self.start_source(version="7.4")
        for number in range(340):
            text = b"%05d" % number * 20_000
            run_all(self.source, [("APPEND", "string", text), ("RPUSH", "list", text), ("HSET", "hash", number, text), ("SADD", "set", text),
                                  ("ZADD", "zset", number / 7, text), ("XADD", "stream", number + 1, "f", text)])
        self.source.pipeline([("XGROUP", "CREATE", "stream", "g", 0), ("XREADGROUP", "GROUP", "g", "c", "COUNT", 3, "STREAMS", "stream", ">"),
                              ("XDEL", "stream", 2), ("HPEXPIREAT", "hash", EXPIRY_MS, "FIELDS", 1, 7), ("PEXPIREAT", "list", EXPIRY_MS)])
        follower = self.enterContext(Follower(f"--from={address(self.redis)}", f"--to={address(self.gateway)}"))
        for count in range(self.source("DBSIZE")):
            wait_until(lambda count=count: self.target("DBSIZE") > count, "the next value arrives")
        follower.await_text("following").cut_over()
        self.assert_copied()

    def test_a_huge_restore_is_read_in_chunks_instead_of_a_snapshot(self):
        self.start_source("--rdbcompression", "no")
        follower, other = self.follow(), self.enterContext(self.enterContext(Redis("--rdbcompression", "no")).client())
        for number in range(340):
            text = b"%05d" % number * 20_000
            run_all(other, [("APPEND", "string", text * 4), ("RPUSH", "list", text), ("HSET", "hash", number, text), ("SADD", "set", text),
                            ("ZADD", "zset", number / 7, text)])
        for key in other("KEYS", "*"):
            run_all(self.source, [("RESTORE", key, EXPIRY_MS, other("DUMP", key), "ABSTTL")])
            self.sync()
        self.assertEqual(follower.cut_over().count("snapshot"), 1)
        self.assertRegex(info(self.source, "commandstats")["cmdstat_dump"], "^calls=1,")  # the probe at the start
        self.assert_copied()


class Topologies(FollowTest):
    def test_a_promoted_replica_continues_the_stream(self):
        self.start_source("--repl-ping-replica-period", "3600")
        follower, primary, old = self.follow(), self.redis, self.source
        self.start_source("--replicaof", "127.0.0.1", str(primary.port))
        self.assertEqual(old.pipeline([("INCR", "a"), ("WAIT", 1, 80_000)]), [1, 1])
        self.sync(old)
        follower.kill()
        primary.kill()
        run_all(self.source, [("REPLICAOF", "NO", "ONE"), ("INCR", "a")])
        self.assertNotIn("snapshot", self.follow().cut_over())
        self.assert_copied()

    def test_cluster_with_a_migration_a_flush_and_a_failover(self):
        buses = free_ports(3)
        servers = [self.enterContext(Redis(*PROMPT, "--cluster-enabled", "yes", "--cluster-port", str(bus), "--cluster-node-timeout", "4000"))
                   for bus in buses]
        nodes = one, two, spare = [self.enterContext(server.client()) for server in servers]
        ids = [node("CLUSTER", "MYID") for node in nodes]
        one("CLUSTER", "ADDSLOTSRANGE", 0, 8191)
        two("CLUSTER", "ADDSLOTSRANGE", 8192, 16383)
        for node, peer in ((two, 0), (spare, 0), (spare, 1)):
            node("CLUSTER", "MEET", "127.0.0.1", servers[peer].port, buses[peer])
        wait_until(lambda: spare("CLUSTER", "REPLICATE", ids[0]) == "OK", "the replica joins")

        def write(*primaries):
            for node in primaries:
                wait_until(lambda node=node: b"state:ok" in node("CLUSTER", "INFO"), "the cluster is up")
                node.pipeline([*(("INCR", key) for key in ("{b}moved", *range(50))), ("FUNCTION", "LOAD", LIBRARY.format("f"))])

        write(one, two)
        self.redis, slot = servers[0], one("CLUSTER", "KEYSLOT", "b")
        follower = self.follow()
        run_all(two, [("FLUSHALL",)])
        write(one, two)
        self.assertEqual(one("WAIT", 1, 80_000), 1)
        self.sync(one, two)
        self.assert_copied(one, two)
        run_all(two, [("CLUSTER", "SETSLOT", slot, "IMPORTING", ids[0])])
        run_all(one, [("CLUSTER", "SETSLOT", slot, "MIGRATING", ids[1]), ("MIGRATE", "127.0.0.1", servers[1].port, "{b}moved", 0, 60_000)])
        follower.await_text("stop moving")
        self.assertEqual(self.target("GET", "{b}moved"), b"2")
        for node in (two, one):
            run_all(node, [("CLUSTER", "SETSLOT", slot, "NODE", ids[1])])
        follower.await_text("following", 2)
        write(one, two)
        wait_until(lambda: len(spare("CLUSTER", "SLOTS")) == 4, "the replica learns of the migration")
        servers[0].kill()
        spare("CLUSTER", "FAILOVER", "TAKEOVER")
        write(spare, two)
        follower.cut_over()
        self.assert_copied(spare, two)
        self.redis = servers[1]
        self.run_import(0, "--passes=0")


class SecureNodes(NodeGatewayTest):
    def test_cut_over_under_load_and_back(self):
        cluster = self.cluster
        self.node.flags = [f"--join={cluster.join}", f"--token={cluster.token}", self.listen]
        cluster.create()
        token, ca, tls = self.add_user("importer", "redis:"), cluster.profile / "ca.pem", f"rediss://{self.node.host}:{self.port}"
        (password := cluster.work / "password").write_text(token)
        self.log_in(token)
        redis = self.enterContext(Redis(*PROMPT, version="7.4"))
        source = self.enterContext(redis.client())
        run_all(source, [("FUNCTION", "LOAD", LIBRARY.format("f")), ("ACL", "SETUSER", "mover", "on", ">secret", "%R~*", "+@read", "+info", "+time",
                                                                     "+select", "+psync", "+replconf", "+function|list")])
        with writing(redis):
            follower = self.enterContext(Follower(f"--from=mover:secret@{address(redis)}", f"--to={tls}", f"--to-tls-ca={ca}",
                                                  f"--to-password-file={password}")).await_text("following")
            shop = self.log_in(self.add_user("shop", "redis:0:shop:"))
            wait_until(lambda: "READONLY" in str(shop("DEL", "shop:a")), "a limited user is refused")
            for number in (1, 2, 3):
                cluster[number].kill()
                cluster[number].start()
                self.assertEqual(source("INCR", "kills"), number)
                await_replay(source, self.log_in(token))
        self.assertEqual(follower.cut_over().count("snapshot"), 1)
        expected = contents(source)
        self.assertEqual(differing_keys(expected, contents(self.log_in(token))), [])

        tenant = self.log_in(self.add_user("tenant", "redis:0:"))
        for command in ("STATE", "CLAIM a", "KEYS 1 a", "RELEASE a NOW", "BEGIN a READONLY", "STOP", "RESET"):
            self.assertRegex(tenant("IMPORT", *command.split()).text, "^NOPERM")

        back = Redis(version="7.4")
        subprocess.run([PROGRAM, "export", f"--from={tls}", f"--from-tls-ca={ca}", f"--from-password-file={password}", f"{back.work}/dump.rdb"],
                       check=True, timeout=120)
        with back, back.client() as client:
            wait_until(lambda: client("PING") == "PONG", "Redis loads the export")
            self.assertEqual(differing_keys(expected, contents(client)), [])


if __name__ == "__main__":
    unittest.main()
