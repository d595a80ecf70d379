"""Lists, compared with a real Redis."""
import itertools
import random
import unittest
from concurrent.futures import ThreadPoolExecutor

from cluster import Cluster, wait_until
from redis_gateway import BIN_DIR, Gateway, Redis
from server_checks import info

# Each word of a form is either literal or the name of a list of choices.
FORMS = """LPUSH key value; RPUSH key value value; LPUSHX key value value; RPUSHX key value; LPOP key; RPOP key; LPOP key number;
    RPOP key number; LLEN key; LINDEX key number; LSET key number value; LRANGE key number number; LTRIM key number number;
    LREM key number value; LINSERT key side value value; LPOS key value; LPOS key value option number;
    LPOS key value COUNT 0 option number; LPOS key value RANK -2 option number; RPOPLPUSH key key; LMOVE key key end end;
    LMPOP 2 key key end; LMPOP 1 key end COUNT number"""
ODD_FORMS = """LPOP key 1 1; LPOS key a option; LMPOP number key end; LMPOP 1 key end COUNT; LMPOP 1 key end COUNT 1 COUNT 1;
    BLPOP key key timeout; BRPOP key timeout; BRPOPLPUSH key key timeout; BLMOVE key one end end timeout;
    BLMPOP timeout 2 none key end COUNT 2; BLMPOP x number key LEFT"""
EDGES = {"key": ["list", "one", "none", "text"], "value": ["a", ""], "end": ["left", "RIGHT", "up"], "side": ["before", "AFTER", "x"],
         "option": ["rank", "COUNT", "MAXLEN", "x"], "timeout": [0, -1, "x"], "number": [0, 1, -1, 5, -6, 2**63 - 1, 1 - 2**63, "1.0"]}


def setUpModule():
    global gateways, redis
    cluster = unittest.enterModuleContext(Cluster(BIN_DIR))
    gateways = [unittest.enterModuleContext(Gateway(cluster)) for _ in range(2)]
    redis = unittest.enterModuleContext(Redis())


class Lists(unittest.TestCase):
    def setUp(self):
        self.client, self.other, self.reference = (self.enterContext(server.client()) for server in (*gateways, redis))

    def compare(self, client, commands, description):
        for actual, expected in zip(client.pipeline(commands), self.reference.pipeline(commands), strict=True):
            self.assertEqual(actual, expected, description)

    def block(self, *command):
        """Returns a client of the second gateway that is blocked in the command."""
        count = int(info(self.other, "clients")["blocked_clients"])
        client = self.enterContext(gateways[1].client())
        client.send(*command)
        wait_until(lambda: int(info(self.other, "clients")["blocked_clients"]) > count, "the client is blocked")
        return client

    def test_edge_cases_match_redis(self):
        setup = [("DEL", *EDGES["key"]), ("RPUSH", "list", *"abaca"), ("RPUSH", "one", "a"), ("SET", "text", "a"),
                 ("EXPIREAT", "one", 2**32)]
        state = [(name, key, *rest) for key in EDGES["key"] for name, *rest in [("LRANGE", 0, -1), ("EXPIRETIME",)]]
        for form in f"{FORMS};{ODD_FORMS}".split(";"):
            cases = itertools.product(*(EDGES.get(word, [word]) for word in form.split()))
            commands = [command for case in cases for command in (*setup, case, *state)]
            # In MULTI, a blocking command returns at once.
            actual, expected = (client.pipeline([("MULTI",), *commands, ("EXEC",)])[-1] for client in (self.client, self.reference))
            for at, replies in enumerate(zip(actual, expected, strict=True)):
                self.assertEqual(*replies, commands[max(0, at - len(state)):at + 1])

    def test_missing_keys_have_the_right_kind_of_null(self):
        commands = ["LPOP no", "LPOP no 1", "LINDEX no 0", "LPOS no a", "LMPOP 1 no LEFT", "RPOPLPUSH no no", "BLPOP no 0.01",
                    "BRPOPLPUSH no no 0.01", "BLMPOP 0.01 1 no LEFT", "MULTI", "BLPOP no 0", "BRPOPLPUSH no no 0", "EXEC"]
        for protocol in (2, 3):
            replies = []
            for client in (self.client, self.reference):
                client("HELLO", protocol)
                client.socket.sendall("\r\n".join([*commands, ""]).encode())
                replies.append([client.file.readline() for _ in range(len(commands) + 2)])
            self.assertEqual(*replies)

    def test_lists_with_pages_match_redis(self):
        generator, forms = random.Random(1), FORMS.split(";")
        values = [str(i) * size for i in range(10) for size in (1, 100, 300, 1000)] + ["x" * 9000]
        choices = EDGES | {"key": ["long", "longer"], "value": values, "number": [*range(-9, 9), *range(-900, 900, 90)]}
        for step in range(200):
            commands = [[generator.choice(choices.get(word, [word])) for word in form.split()] for form in generator.choices(forms, k=5)]
            key = generator.choice(choices["key"])
            if self.reference("LLEN", key) < 100:
                commands.insert(0, ("LPUSH", key, *generator.choices(values, k=1500)))
            if step % 10 == 9:
                commands.append(("LRANGE", key, 0, -1))
            self.compare(generator.choice([self.client, self.other]), commands, f"step {step}")

    def test_an_oversized_element_changes_nothing(self):
        self.assertEqual(self.client("RPUSH", "huge", bytes(8_000_000)), 1)
        self.assertIn("too large", self.client("RPUSH", "huge", "a", bytes(8_000_001)).text)
        self.assertTrue(self.other("LPOP", "huge", 5) == [bytes(8_000_000)])

    def test_another_gateway_wakes_a_chain_of_blocked_clients(self):
        chain = [self.block("BLMOVE", "first", "second", "LEFT", "RIGHT", 0), self.block("BRPOPLPUSH", "second", "third", 0),
                 self.block("BLMPOP", 0, 2, "unused", "third", "LEFT", "COUNT", 9)]
        self.assertEqual([self.client("MSET", "first", 1, "unused", 1), self.client("DEL", "first")], ["OK", 1])
        self.assertEqual(self.client("RPUSH", "first", "a", "b"), 2)
        self.assertEqual([client.read() for client in chain], [b"a", b"a", [b"third", [b"a"]]])

    def test_consumers_on_two_gateways_get_each_job_once_and_in_order(self):
        def consume(gateway):
            with gateway.client() as client:
                return list(iter(lambda: client("BRPOP", "jobs", 0)[1], b"stop"))

        jobs = [b"%0128d" % i for i in range(600)]
        with ThreadPoolExecutor(6) as pool:
            results = pool.map(consume, gateways * 3)
            for at in range(0, len(jobs), 10):
                self.client("LPUSH", "jobs", *jobs[at:at + 10])
            self.client("LPUSH", "jobs", *["stop"] * 6)
            shares = list(results)
        self.assertEqual(sorted(itertools.chain(*shares)), jobs)
        self.assertEqual(shares, [sorted(share) for share in shares])


if __name__ == "__main__":
    unittest.main()
