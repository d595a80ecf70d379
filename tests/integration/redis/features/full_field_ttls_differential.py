"""Random commands on field TTLs get the replies of Redis 7.4, and the newer ones have the effects that they have in Valkey."""
import random
import unittest

from cluster import Cluster
from differential.comparison import StrictClient
from differential.generator import Generator, load_templates
from differential.replies import UNITS_PER_SECOND, agree
from redis_gateway import BIN_DIR, Error, Gateway, Redis

TEMPLATES = list(load_templates("field_ttls.txt"))


class FieldTtls(unittest.TestCase):
    def check(self, command, actual, expected):
        name = command[0]
        if name[1:] in UNITS_PER_SECOND and isinstance(actual, list) and isinstance(expected, list):
            agrees = all(agree(name[1:], *pair) for pair in zip(actual, expected, strict=True))
        else:
            agrees = agree(name, actual, expected)
        self.assertTrue(agrees, f"{command[:20]}: {actual} instead of {expected}")

    def replies(self, version, left_out):
        cluster, peer = self.enterContext(Cluster(BIN_DIR)), self.enterContext(Redis(version=version))
        generator = Generator(random.Random(1), TEMPLATES)
        for protocol in (2, 3):
            clients = [self.enterContext(StrictClient(server.port)) for server in (self.enterContext(Gateway(cluster)), peer)]
            for client in clients:
                client("HELLO", protocol)
            for _ in range(300):
                commands = [command for _ in range(20) if not left_out(command := generator.command())]
                yield from zip(commands, *(client.pipeline(commands) for client in clients))

    def test_replies_match_redis(self):
        for result in self.replies("7.4", lambda command: command[0] in ("HGETDEL", "HGETEX", "HSETEX")):
            self.check(*result)

    def test_effects_match_valkey(self):
        """Valkey has other errors, rounds to the nearest second, and overlooks some misspellings of FIELDS."""
        def left_out(command):
            return command[0] == "HEXPIRETIME" or ("FIELDS" not in command and command[0] in ("HTTL", "HPTTL", "HPEXPIRETIME", "HPERSIST", "HGETDEL"))

        for command, actual, expected in self.replies("valkey", left_out):
            is_refused = isinstance(expected, Error) or (command[0], expected) == ("HSETEX", 0)  # it checks NX before the time
            if not (isinstance(actual, Error) and is_refused):
                self.check(command, actual, expected)


if __name__ == "__main__":
    unittest.main()
