"""Stream commands must reply as a real Redis does. test_blocking.py covers XREAD BLOCK."""
import random
import unittest
from concurrent.futures import ThreadPoolExecutor

from differential.replies import normalize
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
GROUP_TEMPLATES = ["XADD key next f v", "XADD key next f v", "XREADGROUP GROUP group name COUNT number STREAMS key >"] * 3 + [
    "XGROUP CREATE key group 0 MKSTREAM", "XGROUP CREATE key group $ ENTRIESREAD number", "XGROUP DESTROY key h",
    "XGROUP SETID key group id", "XGROUP SETID key group id ENTRIESREAD number", "XGROUP CREATECONSUMER key group name",
    "XGROUP DELCONSUMER key group name", "XREADGROUP NOACK COUNT 1 GROUP group name STREAMS key key > >",
    "XREADGROUP GROUP group name COUNT number STREAMS key key 0 id", "XACK key group id id id", "XPENDING key group",
    "XPENDING key group - bound number name", "XPENDING key group IDLE age bound + number", "XCLAIM key group name age id id id",
    "XCLAIM key group name age id id IDLE 9000000 FORCE", "XCLAIM key group name 0 id TIME 1000 RETRYCOUNT number FORCE JUSTID LASTID id",
    "XAUTOCLAIM key group name age - COUNT number", "XAUTOCLAIM key group name age bound JUSTID", "XINFO CONSUMERS key group",
    "XINFO GROUPS key", "XINFO STREAM key FULL COUNT number", "XDEL key id id", "XTRIM key MINID id", "SET c text"]


def random_command(rng, templates=TEMPLATES, first_ms=0, error_share=0.3):
    def fill(word):
        ms, sequence = first_ms + rng.randrange(8), rng.randrange(3)
        return rng.choice({"key": "aabbc", "id": [ms, f"{ms}-{sequence}"], "auto": [f"{ms}-*"], "number": range(-1, 6),
                           "next": [f"{first_ms + 7}-*"], "group": "ggh", "name": ["x", "y", ""], "age": [0, 0, 5_000_000],
                           "bound": [ms, f"({ms}", f"{ms}-{sequence}", f"({ms}-{sequence}"]}.get(word, [word]))

    command = [fill(word) for word in rng.choice(templates).split()]
    if rng.random() < error_share:
        at = rng.randint(2, len(command))
        command[at:at + rng.randrange(2)] = rng.sample(ODD_WORDS, rng.randrange(3))
    return command


def group_commands(rng, count, error_share=0.3):
    for number in range(count):
        if number % 500 == 0:
            yield ["DEL", "a", "b"]
        command = random_command(rng, GROUP_TEMPLATES, number % 500 // 20, error_share)
        has_age = command[0].endswith("CLAIM") or "IDLE" in command
        if not has_age or command[4] not in range(1, 100):  # a misplaced number would make the reply depend on timing
            yield command


class Streams(TwoGatewaysTest):
    def compare(self, commands, protocol=2):
        redis, *gateways = clients = [self.connect(server) for server in (self.enterContext(Redis()), self.near, self.far)]
        for client in clients:
            client.pipeline([("HELLO", protocol), ("FLUSHALL",)])
        for turn, start in enumerate(range(0, len(commands), 50)):
            batch = commands[start:start + 50]
            for command, got, expected in zip(batch, gateways[turn % 2].pipeline(batch), redis.pipeline(batch), strict=True):
                self.assertEqual(normalize(command[0], got), normalize(command[0], expected), command)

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

    def test_random_group_commands(self):
        for protocol in (2, 3):
            self.compare(list(group_commands(random.Random(protocol), 2000)), protocol)

    def test_groups_with_many_pages(self):
        names = [f"{'long' * 200 * (i % 2)}{i}" for i in range(140)]
        commands = [f"XADD s {i} f v" for i in range(1, 1501)] + ["XGROUP CREATE s g 0"]
        commands += [f"XREADGROUP GROUP g {name} COUNT 5 STREAMS s >" for name in names[:40]]
        commands += [f"XCLAIM s g {name} 0 {300 + i} {600 + i} {900 + i} FORCE" for i, name in enumerate(names)]
        for change in ("XGROUP CREATE s h 0", "XREADGROUP GROUP h all STREAMS s >", "XAUTOCLAIM s g 0 0 100 COUNT 300", "COPY s t",
                       "XTRIM s MINID 400", "XREADGROUP GROUP g 0 STREAMS s 0", "XAUTOCLAIM s g 2 5000000 0 COUNT 50",
                       "XGROUP DELCONSUMER s g 0", "XGROUP DELCONSUMER s h all", "XGROUP DESTROY s g", "RENAME t s"):
            commands += [change, "XINFO STREAM s FULL COUNT 0", "XPENDING s g"]
        self.compare([command.split() for command in commands])


if __name__ == "__main__":
    unittest.main()
