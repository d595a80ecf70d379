"""DBSIZE, INFO keyspace and INFO positions, in a secured cluster of two groups."""
import re
import time
import unittest
from concurrent.futures import ThreadPoolExecutor

from cluster import free_ports
from page_rows import MeteredGateway
from secured_cluster import SecuredCluster
from server_checks import metric
from servers import addresses
from waiting import eventually

PERMISSIONS = {"shop": "redis:0:shop:", "db1": "redis:1:"}


def setUpModule():
    global cluster, groups, gateway, tokens, metrics_port
    cluster = unittest.enterModuleContext(SecuredCluster(groups=()))
    groups, metrics_port = [cluster.new_group(1, 1), cluster.new_group(2, 2)], free_ports(1)[0]
    groups[0][0].flags.append(f"--metrics=127.0.0.1:{metrics_port}")
    for group in 1, 2:
        cluster.add_group(group)
    cluster.ctl("user add root --role=admin")
    cluster.ctl("auth enable")
    for name, prefix in PERMISSIONS.items():
        for command in f"role add {name}", f"role grant-permission {name} readwrite {prefix}", f"user add {name} --role={name}":
            cluster.ctl(command)
    tokens = {name: cluster.ctl(f"user token {name}") for name in PERMISSIONS}
    cluster.await_rules()
    gateway = unittest.enterModuleContext(new_gateway())


def new_gateway(*flags):
    return MeteredGateway(cluster, "--allow-anonymous", "--timeout=60s", *flags)


def info(client, section):
    """On a slow machine, INFO may omit the section's lines, or repeat old ones."""
    fields = {}

    def is_current():
        text = client("INFO", section).decode()
        if "# Approximate" not in text:
            fields.update(re.findall(r"\n(db\w+):(\S+)", text))
        return bool(fields)

    eventually(is_current)
    return fields


def put_head(key, value):
    cluster.ctl_as_gateway(f"put --hex --ttl=1h {(b'redis:0:' + key).hex()} {value.hex()}")


class KeyCounts(unittest.TestCase):
    def setUp(self):
        self.client = self.enterContext(gateway.client())
        self.assertEqual(self.client("FLUSHALL"), "OK")

    def login(self, user):
        client = self.enterContext(gateway.client())
        self.assertEqual(client("AUTH", tokens[user]), "OK")
        return client

    def create(self, prefix, count):
        self.assertEqual(self.client("MSET", *(word for number in range(count) for word in (f"{prefix}{number}", 1))), "OK")

    def test_polling_sees_each_transaction_and_reads_no_rows(self):
        self.create("large", 3000)
        self.client.pipeline([("SET", b"pages\0\1", b"x" * 600_000), ("SET", "volatile", 1, "EX", 10_000)])
        self.assertRegex(info(self.client, "keyspace")["db0"], r"^keys=3002,expires=1,avg_ttl=(9\d{6}|1000\d{4})$")
        scanned, read = metric(metrics_port, "shardkv_key_index_scanned_total"), gateway.metric("row_read_total")
        for number in range(1, 101):
            self.create(f"small{number}:", 10)
            self.assertEqual(self.client("DBSIZE"), 3002 + 10 * number)
        self.assertEqual(metric(metrics_port, "shardkv_key_index_scanned_total"), scanned)
        self.assertLess(gateway.metric("row_read_total") - read, 100, "a listing reads the volatile key")
        self.assertEqual(self.client.pipeline([["MULTI"], ("DEL", "large0", "large1", "absent"), ("MSET", "large2", 2, "new", 1),
                                               ["DBSIZE"], ("EVAL", "redis.call('FLUSHDB') return redis.call('DBSIZE')", 0),
                                               ["EXEC"]])[-1], [2, "OK", 4001, 0])

    def test_deadlines_decide_and_not_the_ttls_of_rows(self):
        self.create("k", 1100)
        put_head(b"overdue", b"\x11" + (1).to_bytes(8, "little") + b"\x011")
        self.assertEqual(self.client("DBSIZE"), 1100)
        self.assertEqual(info(self.client, "keyspace"), {"db0": "keys=1100,expires=0,avg_ttl=0"})
        self.assertEqual(self.client("EVAL", "redis.call('SET', 'overdue', 1) return redis.call('DBSIZE')", 0), 1101)

    def test_a_user_sees_only_its_databases(self):
        self.client.pipeline([("SET", "shop:a", 1), ("COPY", "shop:a", "a", "DB", 1), ("COPY", "shop:a", "a", "DB", 10)])
        self.assertEqual(list(info(self.client, "everything")), ["db0", "db1", "db10"])
        shop, db1 = self.login("shop"), self.login("db1")
        self.assertEqual([*info(db1, "keyspace"), *info(db1, "positions")], ["db1", "db1_position"])
        self.assertRegex(shop("INFO", "keyspace", "positions"), rb"^# Keyspace\r\n(# Incomplete\r\n)?\r\n# Positions\r\n$")
        for client in shop, db1:
            self.assertRegex(client("DBSIZE").text, "^NOPERM")
        self.assertEqual(db1.pipeline([("SELECT", 1), ["DBSIZE"]]), ["OK", 1])

    def test_the_position_changes_only_with_the_keys_of_its_database(self):
        def position():
            return info(self.client, "positions")["db0_position"]

        def is_unchanged_by_other_rows():
            before = position()
            self.client.pipeline([("COPY", "k", "k", "DB", 1, "REPLACE"), ("PUBLISH", "channel", 1),
                                  ("WATCH", f"absent at {before}"), ["UNWATCH"]])
            cluster.ctl_as_gateway("delete --hex " + (b"redis:0:k\0\1p" + b"0" * 24).hex())
            return position() == before

        seen = {position()}
        for command in ("SET", "k", 1), ("DEL", "k"), ("SET", "k", 1), ("SET", "k", 1), ("EXPIRE", "k", 1000):
            self.client(*command)
            seen.add(position())
        self.assertEqual(len(seen), 6)
        eventually(is_unchanged_by_other_rows)  # an election also changes it

    def test_counts_survive_migrations_failovers_and_restores(self):
        self.create("k", 2000)
        self.client("SET", "big", b"x" * 1_000_000)
        count = 2001
        with ThreadPoolExecutor(1) as pool:
            for command in "leave 2 --wait", f"join 2={addresses(groups[1])} --wait", "transfer 2", "transfer 2":
                change = pool.submit(cluster.ctl, command)
                while not change.done():
                    self.create(f"new{count}:", 5)
                    count += 5
                    self.assertEqual(self.client("DBSIZE"), count)
                    time.sleep(0.01)
                change.result()
        cluster.ctl("backup backup")
        cluster.ctl_as_gateway("delete --prefix redis:0:")
        self.assertEqual(self.client("DBSIZE"), 0)
        cluster.ctl("restore backup --overwrite")
        self.assertEqual(self.client("DBSIZE"), count)

    def test_info_marks_a_count_that_includes_an_intent(self):
        self.create("k", 100)
        put_head(b"intent", b"\x0f")
        self.addCleanup(cluster.ctl_as_gateway, "delete redis:0:intent")
        eventually(lambda: self.client("INFO", "keyspace").endswith(b"db0:keys=101,expires=0,avg_ttl=0\r\n# Approximate db0\r\n"))

    def test_info_repeats_the_last_counts_during_an_outage(self):
        self.create("k", 100)
        self.assertEqual(info(self.client, "keyspace"), {"db0": "keys=100,expires=0,avg_ttl=0"})
        stale = b"# Keyspace\r\ndb0:keys=100,expires=0,avg_ttl=0\r\n# Approximate db0\r\n"
        groups[0][0].kill()
        try:
            eventually(lambda: self.client("INFO", "keyspace") == stale + b"# Incomplete\r\n")
            polls = gateway.metric("key_counts_total")
            for reply in self.client.pipeline([["INFO"]] * 100):
                self.assertTrue(reply.endswith(stale))
            self.assertLess(gateway.metric("key_counts_total") - polls, 10)
        finally:
            groups[0][0].start()
        self.assertEqual(self.client("DBSIZE"), 100)

    def test_many_infos_share_few_polls(self):
        started, polls = time.monotonic(), gateway.metric("key_counts_total")
        self.client.pipeline([["INFO"], ["INFO", "keyspace"]] * 250)
        self.assertLess(gateway.metric("key_counts_total") - polls, 20 + 21 * (time.monotonic() - started))
        for count in 1, 2:
            self.create("k", count)
            self.assertEqual(info(self.client, "keyspace"), {"db0": f"keys={count},expires=0,avg_ttl=0"})

    def test_each_prefix_has_its_own_counts(self):
        self.create("k", 3)
        with new_gateway("--key-prefix=other/") as other, other.client() as client:
            client("SET", "k", 1)
            self.assertEqual(info(client, "keyspace"), {"db0": "keys=1,expires=0,avg_ttl=0"})

    def test_only_an_import_can_swap_databases(self):
        self.assertIn("not supported", self.client("SWAPDB", 0, 1).text)


if __name__ == "__main__":
    unittest.main()
