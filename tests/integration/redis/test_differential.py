"""Random commands of every family get the same replies from two gateways as from Redis, and leave the same data."""
# The test does not generate XADD *, trimming with ~, TTLs that expire during the run, or commands that show a known
# difference.

import unittest

from differential.comparison import DifferentialCase
from differential.replies import elements

# Redis 7.0 lacks these; features/full_field_ttls_differential.py covers them.
NEWER = {"HEXPIRE", "HEXPIREAT", "HEXPIRETIME", "HGETDEL", "HGETEX", "HPERSIST", "HPEXPIRE", "HPEXPIREAT", "HPEXPIRETIME", "HPTTL",
         "HSETEX", "HTTL"}


class Differential(DifferentialCase):
    def test_every_data_command_matches_redis(self):
        succeeded = set().union(*(self.compare(seed, steps=600) for seed in (1, 2)))
        with self.gateways[0].client() as client:
            data_commands = {name.decode().upper() for name, _, flags, first_key, *_ in client("COMMAND")
                             if first_key or {"readonly", "write", "movablekeys"} & set(elements(flags))}
        self.assertLess({"GET", "ZUNION", "FLUSHDB", "EVAL"}, data_commands)
        for seed in range(3, 7):  # any new template reshuffles the commands, so two seeds can miss one
            if data_commands - NEWER - succeeded:
                succeeded |= self.compare(seed, steps=600)
        self.assertEqual(data_commands - NEWER - succeeded, set(), "these never succeeded; extend differential/commands.txt")


if __name__ == "__main__":
    unittest.main()
