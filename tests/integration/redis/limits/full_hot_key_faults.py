"""Gateways that take turns on a hot key depend neither on each other nor on the controllers."""
import contextlib
import json
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor

import test_security as secured
from cluster import wait_until
from hot_queue import RUNNING, WAITING, HotQueueTest
from page_rows import MeteredGateway, await_value
from processes import frozen
from redis_gateway import Error, Gateway, encode
from two_groups import TwoGroups


class HotKeyFaults(HotQueueTest):
    def test_turns_resume_after_each_fault_and_end_with_the_contention(self):
        cluster, gateways = self.cluster, self.gateways
        with self.load():
            self.await_grants(gateways)
            with frozen(gateways[0].process):
                self.await_grants(gateways[1:])
            with frozen(cluster.controller.process):
                self.await_jobs(gateways, 10)
            self.await_grants(gateways)
            cluster.controller.kill()
            self.await_jobs(gateways, 10)
            cluster.controller.start()
            self.await_grants(gateways)
            cluster.kill_leader(2)
            self.await_grants(gateways)
            cluster.migrate(1)
            self.await_grants(gateways)

        def needs_no_grant():
            before = self.total("grant_total")
            for _ in range(10):
                client("LPUSH", WAITING, "alone")
            return self.total("grant_total") == before

        with gateways[0].client() as client:
            wait_until(needs_no_grant, "the key has cooled down")

    def test_outage_of_one_group_stops_no_command_of_the_other(self):
        """The script joins both keys into one hot set, but locks nothing in group 1."""
        stop, counts = threading.Event(), [0] * 4
        script = ("EVAL", "return redis.call('INCR', KEYS[2])", 2, WAITING, RUNNING)

        def repeat(number):
            with self.gateways[number % 2].client() as client:
                while not stop.is_set():
                    self.assertGreater(client(*(("INCR", WAITING) if number < 2 else script)), 0)
                    counts[number] += 1

        with ThreadPoolExecutor(4) as pool, contextlib.ExitStack() as outage:
            outage.callback(stop.set)
            workers = [pool.submit(repeat, number) for number in range(4)]
            self.await_grants(self.gateways[:2])
            for number in (1, 2, 3):
                outage.enter_context(frozen(self.cluster.server(2, number).process))
            target = max(counts) + 20
            await_value(lambda: min(counts[:2]) > target, True)
        for worker in workers:
            worker.result()

    def test_a_write_without_a_grant_is_not_lost(self):
        """A plain SET outdates the head that the gateways pass to each other."""
        stop = threading.Event()

        def count(gateway):
            with gateway.client() as client:
                while not stop.is_set():
                    self.assertGreater(client("INCR", "counter"), 0)

        with ThreadPoolExecutor(6) as pool, self.gateways[2].client() as client:
            workers = [pool.submit(count, gateway) for gateway in self.gateways[:2] * 3]
            try:
                for floor in range(10**9, 10**10, 10**9):
                    client("SET", "counter", floor)
                    self.await_grants(self.gateways[:2])
                    self.assertGreater(int(client("GET", "counter")), floor)
            finally:
                stop.set()
        for worker in workers:
            worker.result()

    def test_an_outdated_head_does_not_abort_exec(self):
        """The third gateway deletes a key without a grant, so the others still pass its head on."""
        outsider, watcher = (self.enterContext(self.gateways[number].client()) for number in (2, 0))
        keys, rounds = ["{hot}busy"], [0] * 4

        def repeat(number):
            with self.gateways[number % 2].client() as client:
                while keys:
                    client.pipeline([("INCR", key) for key in keys[::-1]])
                    rounds[number] += 1

        def await_rounds():
            target = [count + 20 for count in rounds]
            await_value(lambda: all(count > least for count, least in zip(rounds, target)), True)

        with ThreadPoolExecutor(4) as pool, contextlib.ExitStack() as load:
            load.callback(keys.clear)
            workers = [pool.submit(repeat, number) for number in range(4)]
            self.await_grants(self.gateways[:2])
            for _ in range(5):
                keys.append("{hot}watched")
                for _ in range(20):  # conflicts make it hot
                    outsider("SET", keys[1], 0)
                await_rounds()
                key = keys.pop()
                await_rounds()
                self.assertEqual(outsider("DEL", key), 1)
                commands = [("WATCH", key), ("PERSIST", key), ("MULTI",), ("EXEC",)]
                self.assertEqual(watcher.pipeline(commands), ["OK", 0, "OK", []])
        for worker in workers:
            worker.result()


class LockedKey(unittest.TestCase):
    def start(self):
        cluster = self.enterContext(TwoGroups())
        for number in (1, 2):  # the tag 'session' is in shard 1, and 'cart' in shard 2
            if int(json.loads(cluster.must("query", "--json"))["owners"][number]) != number:
                cluster.migrate(number)
        return cluster, *(self.enterContext(Gateway(cluster, f"--timeout={timeout}")) for timeout in ("5m", "1s"))

    def test_keys_that_a_pop_or_script_does_not_need_do_not_stop_it(self):
        cluster, server, hasty = self.start()
        owner, first, second, third = (self.enterContext(server.client(timeout=20)) for _ in range(4))
        probe = self.enterContext(hasty.client())
        queue, locked = "{session}queue", "{session}locked"
        lock = ("MSET", locked, 1, "{cart}coordinator", 1)
        self.assertEqual([owner(*lock), owner("DEL", locked), owner("SET", "{session}20", 1)], ["OK", 1, "OK"])
        for count, (client, keys) in enumerate(((first, (locked, queue)), (second, (queue,))), 1):
            client.send("BLPOP", *keys, 0)
            wait_until(lambda count=count: b"blocked_clients:%d" % count in third("INFO", "clients"), "it blocks")
        with contextlib.ExitStack() as outage:
            for number in (1, 2, 3):
                outage.enter_context(frozen(cluster.server(2, number).process))
            owner.send(*lock)
            wait_until(lambda: isinstance(probe("GET", locked), Error), "the key is locked")
            for job in (b"first", b"second"):
                third("RPUSH", queue, job)
                self.assertEqual(second.read(), [queue.encode(), job])
                second.send("BLPOP", queue, 0)
            keys = [f"{{{'session' if number <= 20 else 'cart'}}}{number}" for number in range(1, 60)]
            self.assertEqual(third("EVAL", "for i=1,#ARGV do if redis.call('GET',ARGV[i]) then return i end end", 0, *keys), 20)

    def test_only_the_clients_that_need_the_key_wait(self):
        cluster, server, hasty = self.start()
        owner, probe = (self.enterContext(gateway.client()) for gateway in (server, hasty))
        a, b, c, d, free, other = (f"{{session}}{name}" for name in "abcdef")
        lock = ("MSET", a, 1, b, 1, c, 1, d, 1, "{session}set", 1, "{cart}coordinator", 1)
        self.assertEqual(owner(*lock), "OK")
        spread = [f"key{number}" for number in range(24)]
        owner("MGET", a, *spread)
        waiting = []
        with contextlib.ExitStack() as outage:
            for number in (1, 2, 3):
                outage.enter_context(frozen(cluster.server(2, number).process))
            owner.send(*lock)
            wait_until(lambda: isinstance(probe("GET", a), Error), "the keys are locked")
            spread = [key for key, reply in zip(spread, self.read_each(hasty, spread)) if reply is None]
            pairs = [part for key in spread for part in (key, 1)]
            for stuck, healthy, replies in (
                ([("MSET", a, 2, free, 2)], [("MSET", free, 3, other, 3)], ["OK"]),
                ([("SET", b, 2)] * 2, [("SET", other, 4)] * 2, ["OK"] * 2),
                ([("INCR", c), ("INCR", other)], [("INCR", other)], [5]),
                ([("MSET", d, 2, *pairs)], [("MSET", free, 3, free, 4)], ["OK"]),  # two-phase commit
            ):
                first, second = (self.enterContext(server.client(timeout=20)) for _ in range(2))
                for client in (first, second):
                    client("MGET", *spread)  # an idle gateway combines few commands
                with frozen(server.process):  # so that the requests arrive together
                    for client, commands in ((first, stuck), (second, healthy)):
                        client.socket.sendall(b"".join(encode(*command) for command in commands))
                self.assertEqual([second.read() for _ in healthy], replies)
                waiting += [first] * len(stuck)
            first = self.enterContext(server.client(timeout=20))
            first.send("SUNIONSTORE", "{session}union", "{session}set")
            self.assertIsInstance(probe("GET", a), Error)  # by now, that command waits in a batch of its own
            self.assertEqual(second("SADD", "{session}union", 1), 1)
        self.assertEqual([client.read() for client in waiting], ["OK", "OK", "OK", 2, 6, "OK"])

    def read_each(self, gateway, keys):
        clients = [self.enterContext(gateway.client()) for _ in keys]
        for client, key in zip(clients, keys):
            client.send("GET", key)
        return [client.read() for client in clients]


class LimitedUser(secured.SecurityTest):
    def test_gateways_take_turns_with_the_users_token(self):
        secured.setUpModule()
        cluster = secured.cluster
        gateways = [self.enterContext(MeteredGateway(cluster)) for _ in range(2)]
        clients = [self.connect(secured.tokens["ann"], gateway) for gateway in gateways]
        commands, values = [("INCR", "shop:hot"), ("UNWATCH",)] * 50, []  # UNWATCH separates the commits

        def most_commits_need_no_read():
            grants, reads = (gateways[0].metric(name) for name in ("grant_total", "row_read_total"))
            for replies in pool.map(lambda client: client.pipeline(commands), clients):
                values.extend(replies[::2])
            return gateways[0].metric("grant_total") - grants > 30 and gateways[0].metric("row_read_total") - reads < 15

        with ThreadPoolExecutor(2) as pool:
            await_value(most_commits_need_no_read, True)
        self.assertCountEqual(values, range(1, len(values) + 1))


if __name__ == "__main__":
    unittest.main()
