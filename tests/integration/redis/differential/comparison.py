"""Runs one seed against two gateways and Redis."""
import collections
import contextlib
import os
import random
import reprlib
import unittest

from cluster import Cluster
from redis_gateway import BIN_DIR, Client, Error, Gateway, Redis

from .generator import DATABASES, SCRIPTS, Generator
from .replies import agree, elements, items, leaves, shape

SCANS = {"SCAN", "HSCAN", "SSCAN", "ZSCAN"}
SAMPLES = {"RANDOMKEY", "HRANDFIELD", "SRANDMEMBER", "ZRANDMEMBER", "SPOP"}
WRAPPERS = ("return redis.call(unpack(ARGV))", "return redis.pcall(unpack(ARGV))", "redis.setresp(3) return redis.call(unpack(ARGV))")
READERS = {"string": ["GET"], "list": ["LRANGE", 0, -1], "hash": ["HGETALL"], "set": ["SMEMBERS"],
           "zset": ["ZRANGE", 0, -1, "WITHSCORES"], "stream": ["XRANGE", "-", "+"]}
STEPS_PER_DATA_CHECK = 200
# Redis's SORT fails if an earlier command has left ERANGE in errno. Parsing a score clears it.
CLEAR_ERRNO = ["ZADD", "MISSING", "XX", "0.5", "x"]

abridged = reprlib.Repr()
abridged.maxlist, abridged.maxstring, abridged.maxother = 24, 120, 240


class StrictClient(Client):
    """Distinguishes the three encodings of null."""

    def read(self):
        first = self.file.peek(1)[:1]
        reply = super().read()
        return f"null {first.decode()}" if reply is None else reply


Pair = collections.namedtuple("Pair", "gateway redis")


class Comparison:
    def __init__(self, seed, pairs):
        self.rng = random.Random(seed)
        self.generator = Generator(self.rng)
        self.pairs = pairs
        self.pair = pairs[0]
        self.history = collections.deque(maxlen=20)
        self.succeeded = set()

    def require(self, condition, command, actual, expected):
        if not condition:
            raise AssertionError(f"{abridged.repr(command)}\n  gateway: {abridged.repr(actual)}\n  Redis:   {abridged.repr(expected)}")

    def record(self, command, expected):
        self.history.append((self.pairs.index(self.pair), command))
        if not isinstance(expected, Error) and expected != "QUEUED":
            self.succeeded.add(command[0])

    def check(self, command, actual, expected):
        self.record(command, expected)
        is_wrapped = len(command) > 3 and command[1] in WRAPPERS
        self.require(agree(command[3 if is_wrapped else 0], actual, expected), command, actual, expected)

    def send(self, *commands):
        commands = [each for command in commands
                    for each in ([CLEAR_ERRNO, command] if {"SORT", "SORT_RO"} & set(command[:4]) else [command])]
        actual, expected = (client.pipeline(commands) for client in self.pair)
        queued = []
        for command, ours, theirs in zip(commands, actual, expected):
            if command == ["EXEC"] and isinstance(ours, list) and isinstance(theirs, list):
                self.record(command, theirs)
                for result in zip(queued, ours, theirs, strict=True):
                    self.check(*result)
            else:
                self.check(command, ours, theirs)
            if theirs == "QUEUED":
                queued.append(command)
        return expected

    def deterministic_commands(self, count):
        commands = []
        while len(commands) < count:
            command = self.generator.command()
            if command[0] not in SCANS | SAMPLES:
                commands.append(["EVAL", self.rng.choice(WRAPPERS), 0, *command] if self.rng.random() < 0.08 else command)
        return commands

    def is_ordered(self, key):
        return self.pair.redis("OBJECT", "ENCODING", key) in (b"listpack", b"intset")

    def compare_scan(self, command):
        """Cursors are opaque, so it compares complete iterations."""
        name = command[0]
        replies = [client(*command) for client in self.pair]
        if any(isinstance(reply, Error) for reply in replies):
            self.check(command, *replies)
            return
        self.record(command, replies[1])
        actual, expected = (list(scan_pages(client, command, reply)) for client, reply in zip(self.pair, replies))
        if name == "SCAN" or not self.is_ordered(command[1]):
            actual, expected = (sorted(set().union(*pages)) for pages in (actual, expected))
        self.require(actual == expected, command, actual, expected)

    def population(self, command):
        """Returns what a random command may choose from, and the number of elements in each choice."""
        name, with_values = command[0], len(command) == 4
        if name == "RANDOMKEY":
            reader = ["KEYS", "*"]
        elif name == "ZRANDMEMBER":
            reader = ["ZRANGE", command[1], 0, -1, *command[3:]]
        else:
            reader = ["SMEMBERS" if name[0] == "S" else "HGETALL" if with_values else "HKEYS", command[1]]
        self.send(reader)
        width = 2 if with_values else 1
        return set(items(leaves(self.pair.gateway(*reader)), width)), width

    def compare_sample(self, command):
        actual, expected = (client(*command) for client in self.pair)
        self.record(command, expected)
        self.require(shape(actual) == shape(expected), command, actual, expected)
        if isinstance(expected, (Error, str)) or elements(expected) == []:
            return
        if command[0] == "SPOP":  # undone, so that the data stays equal and depends only on the seed
            self.check(command, *(client("SADD", command[1], *leaves(reply)) for client, reply in zip(self.pair, (actual, expected))))
        population, width = self.population(command)
        chosen = items(leaves(actual), width)
        may_repeat = len(command) > 2 and int(command[2]) < 0
        self.require(set(chosen) <= population and (may_repeat or len(set(chosen)) == len(chosen)), command, actual, population)

    def compare_key(self, key):
        type_name, _ = self.send(["TYPE", key], ["PEXPIRETIME", key])
        name, *arguments = READERS[type_name]
        command = [name, key, *arguments]
        actual, expected = (client(*command) for client in self.pair)
        self.require(actual == expected if self.is_ordered(key) else agree(name, actual, expected), command, actual, expected)

    def compare_data(self):
        for database in reversed(DATABASES):
            for key in sorted(self.send(["SELECT", database], ["KEYS", "*"])[1]):
                self.compare_key(key)

    def step_single(self):
        command = self.generator.command()
        (self.compare_scan if command[0] in SCANS else self.compare_sample if command[0] in SAMPLES else self.send)(command)

    def step_pipeline(self):
        self.send(*self.deterministic_commands(self.rng.randint(2, 30)))

    def step_transaction(self):
        commands = self.deterministic_commands(self.rng.randrange(8))
        if self.rng.random() < 0.2:
            extra = self.rng.choice([["MULTI"], ["WATCH", "k"], ["UNWATCH"], ["UNKNOWN", 1], ["SELECT", 0], ["SELECT", 1]])
            commands.insert(self.rng.randint(0, len(commands)), extra)
        self.send(["MULTI"], *commands, [self.generator.values.usually("EXEC", "DISCARD")])

    def step_watch(self):
        watcher = self.pair
        command, = self.deterministic_commands(1)
        self.send(["WATCH", *(self.generator.values.key() for _ in range(3))])
        self.pair = self.rng.choice(self.pairs)
        self.send(command)
        self.pair = watcher
        if self.rng.random() < 0.2 or "XSETID" in command:  # Redis's WATCH misses its change
            self.send(["UNWATCH"])
        self.step_transaction()

    def step_exchange(self):
        """Payloads differ, so each server restores the other's."""
        values = self.generator.values
        key = values.usually(values.key(), values.queue())
        ours, theirs = (client("DUMP", key) for client in self.pair)
        self.check(["DUMP", key], shape(ours), shape(theirs))
        if isinstance(theirs, bytes):
            name, ttl = values.pick("RESTORE", "RESTORE-ASKING"), values.time_ms()
            commands = [[name, "restored", ttl, payload, "ABSTTL", "REPLACE"] for payload in (theirs, ours)]
            self.check(commands[0], *(client(*command) for client, command in zip(self.pair, commands)))
            if reader := READERS.get(self.send(["TYPE", "restored"], ["PEXPIRETIME", "restored"])[0]):
                self.send([reader[0], "restored", *reader[1:]], ["XINFO", "GROUPS", "restored"], ["DEL", "restored"])

    def step_session(self):
        values = self.generator.values
        self.send(values.usually(["SELECT", values.usually(0, values.database())], ["EXEC"], ["DISCARD"]))

    def run(self, steps):
        self.send(["FLUSHALL"], ["FUNCTION", "FLUSH"], ["FUNCTION", "LOAD", self.generator.values.library()])
        for pair in self.pairs:
            self.pair = pair
            self.send(*(["SCRIPT", "LOAD", script] for script in SCRIPTS))
        weights = {self.step_single: 12, self.step_pipeline: 4, self.step_transaction: 1, self.step_watch: 2, self.step_session: 1,
                   self.step_exchange: 1}
        for step in range(1, steps + 1):
            self.pair = self.rng.choice(self.pairs)
            self.rng.choices(list(weights), weights.values())[0]()
            if step % STEPS_PER_DATA_CHECK == 0 or step == steps:
                self.compare_data()
        self.send(["FLUSHDB"])
        self.compare_data()


def scan_pages(client, command, reply):
    name = command[0]
    cursor_at = 1 if name == "SCAN" else 2
    for number in range(1, 10_000):
        cursor, page = reply
        page = items(page, 2 if name in ("HSCAN", "ZSCAN") else 1)
        # The format of these scores depends on Redis's encoding.
        yield [(member, float(score)) for member, score in page] if name == "ZSCAN" else page
        if cursor == b"0":
            return
        reply = client(*command[:cursor_at], cursor, *command[cursor_at + 1:], "COUNT", number * number)
    raise AssertionError(f"{command} does not finish")


class DifferentialCase(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cluster = cls.enterClassContext(Cluster(BIN_DIR))
        cls.gateways = [cls.enterClassContext(Gateway(cluster)) for _ in range(2)]
        cls.redis = Redis("--hz", "500")  # blocking commands time out at this frequency
        cls.redis.environment = os.environ | {"LC_ALL": "C"}  # the collation of SORT ALPHA
        cls.enterClassContext(cls.redis)

    def compare(self, seed, steps, kind=Comparison):
        """Returns the names of the commands that succeeded at least once."""
        print(f"seed {seed}, {steps} steps", flush=True)
        with contextlib.ExitStack() as stack:
            def connect(server, protocol):
                client = stack.enter_context(StrictClient(server.port))
                self.assertNotIsInstance(client("HELLO", protocol), Error)
                return client

            comparison = kind(seed, [Pair(connect(gateway, protocol), connect(self.redis, protocol))
                                     for gateway in self.gateways for protocol in (2, 3)])
            try:
                comparison.run(steps)
            except Exception as error:
                error.add_note("Recent commands:")
                for index, command in comparison.history:
                    error.add_note(f"  gateway {index // 2}, RESP{2 + index % 2}: {abridged.repr(command)}")
                error.add_note(f"Replay: SEEDS={seed} STEPS={steps} PYTHONPATH=tests/support/python "
                               "python3 -B tests/integration/redis/full_differential_long.py")
                raise
            return comparison.succeeded
