"""A long comparison with etcd. SEED=N runs one seed."""
import os
import unittest

from differential import compare


class Differential(unittest.TestCase):
    def test_random_requests_match_etcd(self):
        for seed in [int(os.environ["SEED"])] if "SEED" in os.environ else (2, 3):
            with self.subTest(seed=seed):
                compare(seed, rounds=60)


if __name__ == "__main__":
    unittest.main()
