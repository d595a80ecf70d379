"""The differential test with more seeds. SEEDS (comma-separated) and STEPS in the environment select other runs."""
import os
import unittest

from differential.comparison import DifferentialCase


class LongDifferential(DifferentialCase):
    def test_more_seeds_match_redis(self):
        seeds = map(int, os.environ["SEEDS"].split(",")) if "SEEDS" in os.environ else range(100, 120)
        for seed in seeds:
            with self.subTest(seed=seed):
                self.compare(seed, int(os.environ.get("STEPS", "2000")))


if __name__ == "__main__":
    unittest.main()
