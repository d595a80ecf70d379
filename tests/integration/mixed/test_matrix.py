"""A workload that is rarely active starts when it can cover a missing pair."""
import unittest

from matrix import Matrix


class Schedule(unittest.TestCase):
    def setUp(self):
        self.matrix = Matrix(["pitr"], [], ["kill"])
        self.matrix.is_enforced = True

    def test_it_starts_early_for_a_missing_pair(self):
        self.assertFalse(self.matrix.is_due("pitr", -1, 60))
        with self.matrix.active("kill"):
            self.assertTrue(self.matrix.is_due("pitr", -1, 60))

    def test_it_waits_a_bounded_time_for_a_missing_pair(self):
        self.assertFalse(self.matrix.is_due("pitr", 59, 60))
        self.assertTrue(self.matrix.is_due("pitr", 60, 60))

    def test_it_starts_as_planned_once_the_pair_is_covered(self):
        with self.matrix.active("kill"), self.matrix.active("pitr"):
            self.assertFalse(self.matrix.is_due("pitr", -1, 60))
        self.assertTrue(self.matrix.is_due("pitr", 0, 60))

    def test_it_starts_as_planned_if_pairs_may_be_missing(self):
        self.matrix.is_enforced = False
        self.assertTrue(self.matrix.is_due("pitr", 0, 60))


if __name__ == "__main__":
    unittest.main()
