"""A short comparison with etcd."""
import unittest

from differential import compare


class Differential(unittest.TestCase):
    def test_random_requests_match_etcd(self):
        seen = compare(seed=1, rounds=8)
        self.assertGreater(min(seen[name] for name in ("Range", "Put", "Txn", "events")), 100, seen)
        self.assertGreaterEqual(sum("etcdserver" in name for name in seen), 10, seen)


if __name__ == "__main__":
    unittest.main()
