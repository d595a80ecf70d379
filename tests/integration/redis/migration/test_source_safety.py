"""A source behaves as it does without `import --follow`, and the target outlives the source's data."""
import unittest
from pathlib import Path

from cluster import wait_until
from following import FollowTest, info
from redis_gateway import Redis


class Replicas(FollowTest):
    def replica_count(self):
        return int(info(self.source, "replication")["connected_slaves"])

    def test_wait_and_failover_see_only_the_real_replica(self):
        self.start_source()
        follower = self.follow()
        _, replica = self.start_replica(self.redis)
        self.source("INCR", "a")
        self.sync()
        self.assertEqual(self.source.pipeline([("WAIT", 1, 80_000), ("WAIT", 2, 300)]), [1, 1])
        self.assertEqual(self.source("FAILOVER"), "OK")
        wait_until(lambda: replica("INCR", "a") == 2, "the replica is promoted")
        wait_until(lambda: self.source("GET", "a") == b"2", "the old primary follows it")
        follower.cut_over()
        self.assert_copied()

    def test_a_failover_without_a_real_replica_does_not_pause_the_source(self):
        self.start_source()
        self.follow()
        self.source("INCR", "a")
        self.sync()
        self.assertEqual(self.source.pipeline([("FAILOVER",), ("INCR", "a")]), ["OK", 2])

    def test_min_replicas_to_write_does_not_count_the_import(self):
        for hidden in ((), ("--rename-command", "CONFIG", "")):
            self.start_source("--min-replicas-to-write", "1", *hidden)
            server, _ = self.start_replica(self.redis)
            self.target("IMPORT", "RESET")
            follower = self.follow("--replace")
            wait_until(lambda: self.source("INCR", "a") == 1, "the replica counts")
            self.sync()
            server.kill()
            wait_until(lambda: "NOREPLICAS" in str(self.source("INCR", "a")), "the source refuses writes")
            self.assertEqual(self.replica_count(), 0)
            server.start()
            wait_until(lambda: isinstance(self.source("INCR", "a"), int), "the replica returns")
            self.sync()
            server.kill()
            wait_until(lambda: self.replica_count() == 0, "the import stands aside")
            self.source("PUBLISH", "moves", "the offset")
            self.assertEqual(follower.cut_over().count("snapshot"), 1)
            self.assert_copied()

    def test_shutdown_does_not_wait_for_the_import(self):
        self.start_source("--shutdown-timeout", "3600")
        self.follow()
        self.source("INCR", "a")
        self.sync()
        self.source.send("SHUTDOWN")
        self.assertEqual(self.redis.process.wait(60), 0)

    def test_sentinel_lists_only_the_real_replica(self):
        self.start_source()
        self.follow()
        server, _ = self.start_replica(self.redis)
        wait_until(lambda: self.replica_count() == 2, "both are connected")
        sentinel = Redis()
        Path(sentinel.work, "conf").write_text(f"sentinel monitor old 127.0.0.1 {self.redis.port} 1\n")
        sentinel.command = ["redis-server", f"{sentinel.work}/conf", "--sentinel", "--bind", "127.0.0.1", "--port", str(sentinel.port)]
        with sentinel, sentinel.client() as client:
            sentinel.await_log("Failed to resolve hostname '.shardkv-import'")
            wait_until(lambda: client("SENTINEL", "REPLICAS", "old"), "Sentinel reads the primary's INFO")
            self.assertEqual([fields[1] for fields in client("SENTINEL", "REPLICAS", "old")], [b"127.0.0.1:%d" % server.port])


class LostData(FollowTest):
    def assert_refused(self, follower):
        self.assertIn("may have lost data", follower.cut_over(1))
        self.assertIn("may have lost data", self.run_import(1, "--follow"))
        self.assertEqual(self.target("INCR", "a"), 2)

    def test_a_chain_of_replicas_whose_primary_restarts_empty(self):
        self.start_source()
        primary = self.redis
        self.source("SET", "a", 1)
        self.redis, last = self.start_replica(self.start_replica(primary)[0])
        wait_until(lambda: int(info(last, "server")["uptime_in_seconds"]) > 3, "the source is clearly older than the import")
        follower = self.follow()
        primary.kill()
        primary.start()
        wait_until(lambda: last("DBSIZE") == 0, "the chain is emptied")
        self.assertEqual(last("REPLICAOF", "NO", "ONE"), "OK")
        self.assert_refused(follower)

    def test_a_primary_that_restarts_from_an_old_file(self):
        self.start_source()
        follower = self.follow()
        self.source.pipeline([("SET", "old", 1), ("SAVE",), ("SET", "a", 1)])
        self.sync()
        self.redis.kill()
        self.redis.start()
        self.assert_refused(follower)

    def test_a_primary_that_has_only_dropped_its_backlog_is_followed(self):
        self.start_source("--repl-backlog-ttl", "1")
        self.source("SET", "a", 1)
        self.follow().kill()
        wait_until(lambda: info(self.source, "replication")["repl_backlog_active"] == "0", "the backlog expires")
        self.source("INCR", "a")
        self.follow().cut_over()
        self.assert_copied()


if __name__ == "__main__":
    unittest.main()
