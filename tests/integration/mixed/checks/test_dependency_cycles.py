"""The checker rejects each anomaly, and agrees with a search of all serial orders."""
from __future__ import annotations

import itertools
import random
import re
import unittest

from dependency_cycles import Anomaly, Attempt, Elements, check


def attempt(calls: str, began: float = 0, ended: float = 9, committed: bool | None = True) -> Attempt:
    """'x+1' appends the element 1 to x, 'x=12' reads the elements 1 and 2, and 'x=' finds x absent."""
    result = Attempt(calls, began, ended, committed)
    for call in calls.split():
        if call[1] == "+":
            result.append(call[0], call[2])
        else:
            result.read(call[0], tuple(call[2:]))
    return result


def scan_and_insert(keys: str, limit: int | None, inserted: str) -> Attempt:
    """Its scan finds only m."""
    result = attempt("")
    result.scan(keys, [("m", ("1",))], limit)
    result.append(inserted, "2")
    return result


class Anomalies(unittest.TestCase):
    def assert_rejected(self, problem: str, *history: Attempt) -> str:
        with self.assertRaisesRegex(Anomaly, f"^{problem}") as caught:
            check(history)
        return str(caught.exception)

    def assert_cycle(self, edges: str, *history: Attempt) -> None:
        message = self.assert_rejected("dependency cycle", *history)
        self.assertCountEqual(re.findall(r" -(ww|wr|rw|real-time)", message), edges.split(), message)

    def test_write_cycle(self) -> None:
        self.assert_cycle("ww ww", attempt("x+1 y+1"), attempt("x+2 y+2"), attempt("x=12 y=21"))

    def test_circular_reads(self) -> None:
        self.assert_cycle("wr wr", attempt("x+1 y=2"), attempt("y+2 x=1"))

    def test_intermediate_read(self) -> None:
        self.assert_cycle("wr rw", attempt("x+1 x+2"), attempt("x=1"))

    def test_unrepeatable_read(self) -> None:
        self.assert_cycle("wr rw", attempt("x+1"), attempt("x= x=1"))

    def test_read_skew_whatever_the_reader_outcome(self) -> None:
        for committed in (True, False, None):
            self.assert_cycle("wr rw", attempt("x+1 y+1"), attempt("x= y=1 z+2", committed=committed))

    def test_lost_update(self) -> None:
        self.assert_cycle("ww rw", attempt("x= x+1"), attempt("x= x+2"), attempt("x=12"))

    def test_write_skew_on_absent_keys(self) -> None:
        self.assert_cycle("rw rw", attempt("x= y+1"), attempt("y= x+2"))
        check([attempt("x= y+1"), attempt("y= x+2", committed=False)])

    def test_long_fork(self) -> None:
        self.assert_cycle("wr rw wr rw", attempt("x+1"), attempt("y+2"), attempt("x=1 y="), attempt("x= y=2"))

    def test_phantom(self) -> None:
        for keys, limit in (("amyz", None), ("amyz", 2), ("zyma", 1)):
            self.assert_cycle("rw rw", attempt("m+1"), scan_and_insert(keys, limit, "y"), scan_and_insert(keys, limit, "z"))

    def test_insert_beyond_the_limit_is_no_phantom(self) -> None:
        check([attempt("m+1"), scan_and_insert("amyz", 1, "y"), scan_and_insert("amyz", 1, "z")])

    def test_wrong_rows_of_a_scan(self) -> None:
        for found in ("ba", "aa", "z", "abc"):
            with self.assertRaisesRegex(Anomaly, "wrong rows"):
                attempt("").scan("abc", [(key, ("1",)) for key in found], 2)

    def test_stale_read(self) -> None:
        self.assert_cycle("real-time rw", attempt("x+1", 0, 1), attempt("x=", 2, 3), attempt("x=1"))

    def test_writes_against_real_time(self) -> None:
        self.assert_cycle("real-time ww", attempt("x+1", 0, 1), attempt("x+2", 2, 3), attempt("x=21"))

    def test_unknown_outcome_may_commit_late_but_not_in_part(self) -> None:
        unknown = attempt("x+1 y+1", 0, 1, committed=None)
        check([unknown, attempt("x= y=", 2, 3)])
        check([unknown, attempt("x= y=", 2, 3), attempt("x=1 y=1", 4, 5)])
        self.assert_cycle("wr rw", unknown, attempt("x=1 y=", 2, 3))

    def test_impossible_lists(self) -> None:
        self.assert_rejected("aborted write", attempt("x+1", committed=False), attempt("x=1"))
        self.assert_rejected("lost write", attempt("x+1", 0, 1), attempt("x+2"), attempt("x=2", 2, 3))
        self.assert_rejected("duplicated write", attempt("x+1"), attempt("x=11"))
        self.assert_rejected("reordered write", attempt("x+1 x+2"), attempt("x=21"))
        self.assert_rejected("unwritten element", attempt("x=1"))
        self.assert_rejected("unwritten element", attempt("x=1 x+1"))
        self.assert_rejected("diverged", attempt("x+1"), attempt("x+2"), attempt("x=1"), attempt("x=2"))

    def test_own_writes(self) -> None:
        check([attempt("x+1"), attempt("x+2 x=12", committed=False), attempt("x+3 x=13")])
        for calls in ("x+1 x=", "x+1 x=12", "x+1 x+2 x=2"):
            with self.assertRaisesRegex(Anomaly, "own write missing"):
                attempt(calls)


def random_history(rng: random.Random) -> list[Attempt]:
    """A serial history with some stale reads, wrong times and wrong outcomes."""
    history, elements = [], map(str, itertools.count())
    states: list[dict[str, Elements]] = [{"x": (), "y": ()}]
    for number in range(4):
        began = number + rng.uniform(-2, 0)
        one = Attempt(str(number), began, began + rng.uniform(0, 4), rng.choice((True, True, True, False, None)))
        for key in rng.choices("xy", k=3):
            if rng.random() < 0.5:
                one.append(key, next(elements))
            else:
                one.read(key, rng.choice([*states, states[-1]])[key] + one.writes.get(key, ()))
        if rng.random() < {True: 0.95, False: 0.05, None: 0.5}[one.committed]:
            states.append({key: value + one.writes.get(key, ()) for key, value in states[-1].items()})
        history.append(one)
    return history


def has_serial_order(rest: list[tuple[Attempt, bool]], state: dict[str, Elements]) -> bool:
    """Each attempt comes with whether its writes take effect."""
    first_end = min((one.ended for one, applies in rest if one.committed is not None or not applies), default=99)
    return not rest or any(
        one.began <= first_end and all(state[key] == elements for key, elements in one.reads)
        and has_serial_order([other for other in rest if other[0] is not one],
                             {key: value + one.writes.get(key, ()) for key, value in state.items()} if applies else state)
        for one, applies in rest)


class Search(unittest.TestCase):
    def test_same_verdict(self) -> None:
        accepted = 0
        for seed in range(2000):
            history = random_history(random.Random(seed))
            read = {element for one in history for _, elements in one.reads for element in elements}
            applies = [not read.isdisjoint(itertools.chain(*one.writes.values())) if one.committed is None else one.committed
                       for one in history]
            with self.subTest(seed=seed):
                if has_serial_order(list(zip(history, applies)), {"x": (), "y": ()}):
                    check(history)
                    accepted += 1
                else:
                    self.assertRaises(Anomaly, check, history)
        self.assertIn(accepted, range(400, 1600))


if __name__ == "__main__":
    unittest.main()
