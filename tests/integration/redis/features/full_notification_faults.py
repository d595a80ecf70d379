"""No keyspace event is lost or repeated in failovers and migrations."""
import collections
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor

from two_gateways import TwoGatewaysTest


class Faults(TwoGatewaysTest):
    def test_each_event_arrives_once(self):
        self.assertEqual(self.connect(self.near)("CONFIG", "SET", "notify-keyspace-events", "KAn"), "OK")
        subscriber = self.subscribe(self.far, "__keyspace@0__:*", "psubscribe")
        expected, received, stop = collections.defaultdict(list, counter=["new"]), collections.defaultdict(list), threading.Event()

        def write(name, client):
            for number in range(100_000):
                key = f"{name}{number}"
                self.assertEqual(client.pipeline([("SET", key, 1, "PX", 100), ("INCR", "counter")])[0], "OK")
                expected[key] = ["new", "set", "expire", "expired"]
                expected["counter"].append("incrby")
                if stop.wait(0.02):
                    return

        with ThreadPoolExecutor() as pool:
            writers = [pool.submit(write, name, self.connect(gateway)) for name, gateway in (("near", self.near), ("far", self.far))]
            try:
                for _ in range(6):
                    self.cluster.next_fault()
            finally:
                stop.set()
        for writer in writers:
            writer.result()
        for _ in range(sum(map(len, expected.values()))):
            *_, channel, event = subscriber.read()
            received[channel.partition(b":")[2].decode()].append(event.decode())
        self.assertEqual(received, expected)
        self.assertEqual(subscriber("PING"), [b"pong", b""])


if __name__ == "__main__":
    unittest.main()
