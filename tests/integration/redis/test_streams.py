"""Stream commands must reply as a real Redis does. test_blocking.py covers XREAD BLOCK."""
import random
import unittest
from concurrent.futures import ThreadPoolExecutor

from redis_gateway import Redis
from two_gateways import TwoGatewaysTest

MAX = 2**64 - 1
ODD_WORDS = ["", "-", "+", "$", ">", "(", "(-", "=", "0", "-1", "0-0", "(0-0", "0-*", "1-", "1-2-*", "1--2", "+07- 1", "x", MAX, MAX + 1,
             f"{MAX}-{MAX}", f"({MAX}-{MAX}", f"3-{MAX}", "COUNT", "LIMIT", "MAXLEN", "MINID", "NOMKSTREAM", "STREAMS", "NOACK", "GROUP"]
TEMPLATES = ["XADD key id f v"] * 4 + [
    "XADD key auto f v f number", "XADD key NOMKSTREAM MAXLEN = number id f v", "XADD key MINID id auto f v", "XLEN key", "DEL key",
    "XRANGE key bound bound", "XRANGE key - bound COUNT number", "XREVRANGE key + bound COUNT number", "XDEL key id id id",
    "XTRIM key MAXLEN number", "XTRIM key MINID = id", "XTRIM key MAXLEN number LIMIT number", "XTRIM key LIMIT number",
    "XREAD STREAMS key id", "XREAD COUNT number STREAMS key key id id", "XSETID key id", "TYPE key", "SET c text",
    "XSETID key id ENTRIESADDED number MAXDELETEDID id", "XINFO STREAM key", "XINFO STREAM key FULL COUNT number", "XINFO GROUPS key"]


def random_command(rng):
    def fill(word):
        ms, sequence = rng.randrange(8), rng.randrange(3)
        return rng.choice({"key": "aabbc", "id": [ms, f"{ms}-{sequence}"], "auto": [f"{ms}-*"], "number": range(-1, 6),
                           "bound": [ms, f"({ms}", f"{ms}-{sequence}", f"({ms}-{sequence}"]}.get(word, [word]))

    command = [fill(word) for word in rng.choice(TEMPLATES).split()]
    if rng.random() < 0.3:
        at = rng.randint(2, len(command))
        command[at:at + rng.randrange(2)] = rng.sample(ODD_WORDS, rng.randrange(3))
    return command


def without_internals(reply):
    if isinstance(reply, tuple):
        return reply[0], without_internals(reply[1])
    return reply[:2] + reply[6:] if isinstance(reply, list) and b"radix-tree-keys" in reply else reply


class Streams(TwoGatewaysTest):
    def compare(self, commands, protocol=2):
        redis, *gateways = clients = [self.connect(server) for server in (self.enterContext(Redis()), self.near, self.far)]
        for client in clients:
            client.pipeline([("HELLO", protocol), ("FLUSHALL",)])
        for turn, start in enumerate(range(0, len(commands), 50)):
            batch = commands[start:start + 50]
            for command, got, expected in zip(batch, gateways[turn % 2].pipeline(batch), redis.pipeline(batch), strict=True):
                self.assertEqual(without_internals(got), without_internals(expected), command)

    def test_random_commands(self):
        for protocol in (2, 3):
            rng = random.Random(protocol)
            self.compare([random_command(rng) for _ in range(2000)], protocol)

    def test_a_long_stream_and_approximate_trimming(self):
        commands = [f"XADD s MAXLEN ~ 2500 {i} field value-{i}" for i in range(1, 3051)]
        for change in ("XTRIM s MAXLEN ~ 2451", "XTRIM s MAXLEN ~ 2450", "XTRIM s MINID ~ 950", "XTRIM s MAXLEN ~ 0 LIMIT 250",
                       "XTRIM s MINID ~ 1301 LIMIT 0", "XDEL s 2000 3050", "COPY s t", "XTRIM s MAXLEN ~ 0", "RENAME t s"):
            commands += [change, "XINFO STREAM s", "XREVRANGE s 2900 (1000", "XREAD COUNT 300 STREAMS s 1900"]
        self.compare([command.split() for command in commands])

    def test_xread_does_not_block_when_nested_or_invalid(self):
        commands = ["XREAD BLOCK -1 STREAMS s $", "XREAD BLOCK 0.5 STREAMS s $", "MULTI", "XREAD BLOCK 0 STREAMS s $", "EXEC"]
        script = "return redis.pcall('XRead', 'block', 0, 'streams', 's', '$')"
        self.compare([*(command.split() for command in commands), ("EVAL", script, 0)])

    def test_concurrent_producers_get_distinct_ids(self):
        clients = [self.connect(server) for server in (self.near, self.far) * 2]
        with ThreadPoolExecutor(4) as pool:
            added = list(pool.map(lambda client: [client("XADD", "shared", "*", "f", "v") for _ in range(30)], clients))
        stored = [entry[0] for entry in clients[0]("XRANGE", "shared", "-", "+")]
        self.assertEqual(len(stored), 120)
        for ids in added:
            self.assertEqual([each for each in stored if each in ids], ids)

    def test_consumer_groups_are_refused(self):
        for command in ("XGROUP CREATE s g $ MKSTREAM", "XREADGROUP GROUP g c STREAMS s >", "XACK s g 1", "XINFO CONSUMERS s g"):
            self.assertIn("does not support consumer groups", self.connect(self.near)(*command.split()).text)


if __name__ == "__main__":
    unittest.main()
