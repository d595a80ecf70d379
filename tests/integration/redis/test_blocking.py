"""Clients that wait, on two gateways: blocking pops, XREAD BLOCK, and their behavior under faults together with pub/sub."""
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor

from cluster import wait_until
from redis_gateway import Error
from two_gateways import TwoGatewaysTest

# Each consumer returns the next elements. `seen` has those that it has already received.
SHARED_CONSUMERS = {
    "BLPOP": lambda client, seen: (client("BLPOP", "unused", "jobs", 0.01) or [])[1:],
    "BLMOVE": lambda client, seen: [client("BLMOVE", "todo", "doing", "LEFT", "RIGHT", 0)],
    "BZPOPMIN": lambda client, seen: client("BZPOPMIN", "ranked", 0)[1:2],
}
BROADCAST_CONSUMERS = {
    "XREAD": lambda client, seen: [entry[1][1] for entry in client("XREAD", "BLOCK", 0, "STREAMS", "log", len(seen))[0][1]],
    "SUBSCRIBE": lambda client, seen: client.read()[2:],
}


def consume(client, receive):
    seen = []
    while not seen or seen[-1] > 0:
        seen += map(int, receive(client, seen))
    return [element for element in seen if element > 0]


def produce(client, stop):
    """Returns the elements. A negative one for each gateway's consumer follows them."""
    def send(position, element):
        replies = client.pipeline([("RPUSH", "jobs", element), ("RPUSH", "todo", element), ("ZADD", "ranked", position, element),
                                   ("XADD", "log", position, "n", element), ("PUBLISH", "news", element)])
        assert not any(isinstance(reply, Error) for reply in replies), replies

    count = 0
    while not stop.wait(0.005) or count < 20:
        count += 1
        send(count, count)
    for end in (1, 2):
        send(count + end, -end)
    return list(range(1, count + 1))


class Blocking(TwoGatewaysTest):
    def test_the_longest_waiting_client_is_served_first(self):
        for server in (self.near, self.far):
            for pop, push, expected in [
                ("BLPOP fifo 0", "RPUSH fifo 0 1 2 3 4 5", lambda n: [b"fifo", n]),
                ("BLMOVE fifo moved LEFT LEFT 0", "RPUSH fifo 0 1 2 3 4 5", lambda n: n),
                ("BZPOPMIN fifo 0", "ZADD fifo 0 0 1 1 2 2 3 3 4 4 5 5", lambda n: [b"fifo", n, n]),
            ]:
                with self.subTest(pop, same_gateway=server is self.near):
                    clients = [self.block(self.near, *pop.split()) for _ in range(6)]
                    self.connect(self.near)("DEL", "fifo")  # runs after the check that follows the opening of a watch
                    self.assertEqual(self.connect(server)(*push.split()), 6)
                    self.assertEqual([client.read() for client in clients], [expected(b"%d" % n) for n in range(6)])

    def test_a_push_reads_no_more_if_many_clients_wait(self):
        """Each client also waits for a key of its own, so waking it costs a read."""
        clients = [self.block(self.near, "BLPOP", f"{{crowd}}{n}", "{crowd}", 0) for n in range(100)]
        self.connect(self.near)("DEL", "{crowd}")
        before = self.near.metric("row_read_total")
        for n, client in enumerate(clients[:10]):
            self.connect((self.near, self.far)[n % 2])("RPUSH", "{crowd}", n)
            self.assertEqual(client.read(), [b"{crowd}", b"%d" % n])
        self.assertLess(self.near.metric("row_read_total") - before, 200)

        before = self.near.metric("transaction_total")
        elements = [b"%0200d" % n for n in range(90)]  # several pages
        self.connect(self.far)("RPUSH", "{crowd}", *elements)
        self.assertEqual([client.read()[1] for client in clients[10:]], elements)
        self.assertLess(self.near.metric("transaction_total") - before, 6)

    def test_a_woken_client_that_takes_nothing_wakes_the_next(self):
        for server in (self.near, self.far):
            client = self.connect(server)
            client("SET", "{next}text", "x")
            failing, served = (self.block(self.near, "BLMOVE", "{next}", to, "LEFT", "LEFT", 0) for to in ("{next}text", "{next}list"))
            client("RPUSH", "{next}", "a")
            self.assertIn("WRONGTYPE", failing.read().text)
            self.assertEqual(served.read(), b"a")

    def test_different_commands_on_one_key_are_served_in_order(self):
        self.block(self.near, "BZPOPMIN", "kinds", 0)
        for server in (self.near, self.far):
            clients = [self.block(self.near, command, "kinds", 0) for command in ("BLPOP", "BRPOP", "BLPOP", "BRPOP")]
            self.connect(self.near)("DEL", "kinds")
            self.connect(server)("RPUSH", "kinds", 0, 2, 1)
            self.assertEqual([client.read()[1] for client in clients[:3]], [b"0", b"1", b"2"])
            self.connect(server)("RPUSH", "kinds", 3)
            self.assertEqual(clients[3].read()[1], b"3")

    def test_a_timeout_returns_null_and_the_pipeline_continues(self):
        commands = ["BLPOP none 0.02", "BLMOVE none to LEFT LEFT 0.02", "BZPOPMIN none 0.02", "XREAD BLOCK 20 STREAMS none $", "PING"]
        self.assertEqual(self.connect(self.near).pipeline([command.split() for command in commands]), [None] * 4 + ["PONG"])

    def test_a_disconnected_client_takes_nothing(self):
        gone, waiting = (self.block(self.near, "BLPOP", "left", 0) for _ in range(2))
        gone.close()
        wait_until(lambda: self.blocked_count(self.near) == 1, "the gateway has noticed the disconnection")
        client = self.connect(self.far)
        client("RPUSH", "left", "a", "b")
        self.assertEqual(waiting.read(), [b"left", b"a"])
        self.assertEqual(client("LRANGE", "left", 0, -1), [b"b"])

    def test_one_of_many_keys_wakes_the_client(self):
        waiting = self.block(self.near, "BLPOP", *(f"many:{i}" for i in range(3000)), 0)
        self.connect(self.far)("RPUSH", "many:2500", "a")
        self.assertEqual(waiting.read(), [b"many:2500", b"a"])

    def test_xread_waits_for_an_entry_after_the_last_id_at_its_start(self):
        client = self.connect(self.far)
        client("XADD", "events", 5, "old", "")
        readers = [self.block(server, "XREAD", "BLOCK", 0, "STREAMS", "none", "events", "$", "$") for server in (self.near, self.far)]
        for command in ("SET events text", "DEL events", "XADD events 4 early x", "XADD events 6 new x"):
            client(*command.split())
        for reader in readers:
            self.assertEqual(reader.read(), [[b"events", [[b"6-0", [b"new", b"x"]]]]])

    def test_faults_neither_lose_nor_repeat_an_element(self):
        stop, results = threading.Event(), {}
        pool = ThreadPoolExecutor(16)
        self.addCleanup(pool.shutdown, wait=False)
        for name, receive in (SHARED_CONSUMERS | BROADCAST_CONSUMERS).items():
            clients = [self.subscribe(server, "news") if name == "SUBSCRIBE" else self.connect(server) for server in (self.near, self.far)]
            results[name] = [pool.submit(consume, client, receive) for client in clients]
        producer = pool.submit(produce, self.connect(self.near), stop)
        try:
            for group in (1, 2):
                self.cluster.kill_leader(group)
            for shard in range(self.cluster.shards):
                self.cluster.migrate(shard)
        finally:
            stop.set()
        elements = producer.result()
        for name, futures in results.items():
            near, far = (future.result(90) for future in futures)
            if name in BROADCAST_CONSUMERS:
                self.assertEqual((near, far), (elements, elements), name)
            else:
                self.assertEqual((near, far, elements), (sorted(near), sorted(far), sorted(near + far)), name)
        self.assertEqual([int(element) for element in self.connect(self.far)("LRANGE", "doing", 0, -3)], elements)


if __name__ == "__main__":
    unittest.main()
