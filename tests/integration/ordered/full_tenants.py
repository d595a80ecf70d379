"""Restricted users keep every feature with redacted bounds, also after their permissions change."""
import json
import time
import unittest

import ordered
from tenants import HANG_S, TenantCase
from waiting import eventually

import shardkv


def features(prefix):
    """Each function returns how many of the nine keys it has found."""
    keys = [f"{prefix}{number}" for number in range(9)]
    absent = [f"{prefix}{number % 9}x{number}" for number in range(3000)]

    def found(rows):
        return sum(row is not None for row in rows)

    def write(db, more=()):
        db.txn(*map(shardkv.then_incr, keys), *map(shardkv.then_delete, more))
        return len(keys)

    def interact(tx):
        tx.put(keys[0], "0")
        return found(tx.scan(prefix=prefix))

    def watch(db, writer):
        with db.watch(prefix=prefix) as changes:
            write(writer)
            return len({changes.next(timeout=HANG_S).key for _ in keys})

    return {"transaction": lambda db, _: write(db),
            "large transaction": lambda db, _: write(db, absent),
            "get": lambda db, _: found(db.get_many(keys)),
            "scan": lambda db, _: found(db.scan(prefix=prefix)),
            "consistent scan": lambda db, _: found(db.scan(prefix=prefix, consistent=True)),
            "snapshot": lambda db, _: found(db.snapshot(keys)),
            "large snapshot": lambda db, _: found(db.snapshot(keys + absent)),
            "interactive transaction": lambda db, _: db.transact(interact),
            "watch": watch}


class Tenants(TenantCase):
    def rounds(self, bounds):
        churn = self.enterContext(ordered.Churn(self.cluster, bounds, pause=0.2))
        deadline = time.monotonic() + 5 * HANG_S
        while not churn.has_done(4):
            self.assertLess(time.monotonic(), deadline)
            yield

    def test_features_work_while_ranges_change(self):
        self.add_user("bob", "t/bob/")
        db, api = self.connect("bob"), self.api("bob", 1)
        watch = self.enterContext(db.watch(prefix="t/bob/"))
        self.add_prefix("t/", [], [])
        for _ in self.rounds(["t/alice/1", "t/alice/2", "t/bob/3", "t/bob/6", "t/carol/1"]):
            for name, run in features("t/bob/").items():
                if name != "large transaction":
                    self.assertEqual(run(db, db), 9, name)
            self.assertNotIn("lost", [watch.next(timeout=HANG_S).kind for _ in range(19)])
            self.assertEqual(len(api("SnapshotRead", keys=[b"t/bob/0", b"t/bob/8"]).ListFields()[0][1]), 2)
        self.assertIsNone(watch.next(timeout=0.1))
        self.cluster.ctl("export --prefix=t/bob/ --output=rows.jsonl", "bob")
        self.assertEqual(db.delete_prefix("t/bob/"), 9)
        self.cluster.ctl("load rows.jsonl", "bob")
        self.assertEqual(db.count(prefix="t/bob/"), 9)

    def test_running_clients_follow_a_grant(self):
        self.add_user("ann", "g/a/")
        self.add_prefix("g/", ["b/3", "b/6", "c/3", "c/6"], ["b/6", "c/6"])
        root = self.connect("root")
        own = self.enterContext(self.connect("ann").watch(prefix="g/a/"))
        for prefix, has_controller in ("g/b/", True), ("g/c/", False):
            clients = {name: self.connect("ann") for name in features(prefix)}
            self.grant("ann", prefix)
            if not has_controller:
                self.servers[0].kill()
                self.addCleanup(self.servers[0].start)
            for name, run in features(prefix).items():
                self.assertEqual(run(clients[name], root), 9, name)
        root.put("g/a/1", "")
        self.assertEqual(own.next(timeout=HANG_S).key, b"g/a/1")

    def test_redis_user_has_part_of_a_database(self):
        self.add_user("shop", "redis:0:shop:")
        self.grant("shop", "redis:{")
        self.add_prefix("redis:", ["0:a", "0:z:5", "1:5"], ["0:a", "1:5"])
        tokens = {user: self.cluster.ctl(f"user token {user}") for user in ("root", "shop")}
        self.cluster.await_rules()
        gateway = self.gateway()

        def login(user):
            client = self.enterContext(gateway.client())
            self.assertEqual(client("AUTH", tokens[user]), "OK")
            return client

        def subscribe():
            subscriber = login("shop")
            self.assertEqual(subscriber("SUBSCRIBE", "__keyevent@0__:set")[0], b"subscribe")
            return subscriber

        def notify(*keys):
            for key in keys:
                self.assertEqual(client("SET", key, ""), "OK")
                self.assertEqual(subscriber.read()[-1], key.encode())

        root, client = login("root"), login("shop")
        self.assertEqual(root("CONFIG", "SET", "notify-keyspace-events", "E$"), "OK")
        self.assertEqual(root.pipeline([("SELECT", 1), ("MSET", 1, "", 9, "")]), ["OK", "OK"])
        self.assertEqual(client("GET", "shop:1"), None)
        self.grant("shop", "redis:1:")
        self.assertEqual(client.pipeline([("SELECT", 1), ("DBSIZE",), ("SELECT", 0)]), ["OK", 2, "OK"])
        subscriber = subscribe()
        notify("shop:1")
        self.grant("shop", "redis:0:z:")
        self.assertRaises(ConnectionError, subscriber.read)
        subscriber = subscribe()
        for _ in self.rounds(["redis:0:b", "redis:0:shop:5", "redis:0:t", "redis:0:u"]):
            notify("shop:1", "shop:9", "z:1", "z:9")


class NewServer(TenantCase):
    def test_group_applies_no_redacted_config(self):
        self.add_user("bob", "t/bob/")
        self.add_prefix("t/", ["alice/1"], [])
        number = ordered.ctl(self.cluster, "ordered", "list")["config"]
        applied = rf"config\.applied.* config={number}\b"
        (guest,) = self.cluster.new_group(3, 1)
        self.cluster.ctl(f"user add {guest.name} --role=bob")
        guest.start()
        time.sleep(3)  # it polls for configs
        self.assertNotRegex(guest.log(), applied)
        self.cluster.ctl(f"user grant-role {guest.name} node")
        eventually(lambda: self.assertRegex(guest.log(), applied))


class Monitor(TenantCase):
    def test_status_with_hidden_ranges(self):
        self.add_user("bob", "t/bob/")
        self.add_prefix("t/", ["carol/1"], ["carol/1"])
        visible, hidden = ordered.ranges(self.cluster)
        self.assertIn("outside your permissions", self.cluster.ctl("status", "bob"))
        ranges = json.loads(self.cluster.ctl("status --json", "bob"))["ranges"]
        self.assertEqual((ranges["redacted"], ranges["count"], ranges["spares"]), (True, 1, 0))
        for shard in range(8):
            self.cluster.run("move", str(shard), str(visible.group), "--force")
            ordered.settle(self.cluster)
        self.servers[hidden.group].kill()
        status = json.loads(self.cluster.run("status", "--json", user="bob").stdout)
        self.assertEqual(status["health"], "unavailable")


if __name__ == "__main__":
    unittest.main()
