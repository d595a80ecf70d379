"""The checker accepts a correct history, which is written out here without its model, and rejects each corruption of it."""
import itertools
import sys
import unittest
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[4] / "support/python"))
from etcd_client import pb
from etcd_history import Anomaly, History

A2 = {"key": b"a", "value": b"first", "create_revision": 2, "mod_revision": 2, "version": 1}
A3 = A2 | {"value": b"swap", "mod_revision": 3, "version": 2}
B3, C3 = (A3 | {"key": key, "create_revision": 3, "version": 1, "lease": 7} for key in (b"b", b"c"))
SWAPPED = [{"kv": A3, "prev_kv": A2}, {"kv": B3}, {"kv": C3}]
EXPIRED = [{"type": "DELETE", "kv": {"key": kv["key"], "mod_revision": 4}, "prev_kv": kv} for kv in (B3, C3)]
EVENTS = [{"kv": A2}, *SWAPPED, *EXPIRED]
CORRECT = {"first_at": 2, "swap_if": 2, "swap_refused": False, "read_at": 3, "page": [A3, B3], "count": 3, "past": A2,
           "expires": 0, "events": EVENTS, "resumed": EXPIRED, "progress": 4,
           "backup": [A3], "backup_at": 1000, "backup_window": (100, 200)}


def puts(*kvs):
    return [{"request_put": {"key": kv["key"], "value": kv["value"], "lease": kv.get("lease")}} for kv in kvs]


def answer(revision, *responses):
    return pb.TxnResponse(header={"revision": revision}, succeeded=True, responses=responses)


def check(**changes):
    facts = CORRECT | changes
    history = History(1, itertools.count().__next__)
    history.answered(history.begin(b"first", pb.TxnRequest(success=puts(A2))), answer(facts["first_at"], {"response_put": {}}))
    history.lease_extended(7, facts["expires"])
    history.begin(b"never executed", pb.TxnRequest(success=puts(A2 | {"value": b"never executed"})))
    compare = {"key": b"a", "target": "MOD", "mod_revision": facts["swap_if"]}
    swap = history.begin(b"swap", pb.TxnRequest(compare=[compare], success=puts(A3, B3, C3)))
    if facts["swap_refused"]:
        history.refused(swap)
    read = history.begin(b"read", pb.TxnRequest(success=[{"request_range": {"key": b"a", "range_end": b"z", "limit": 2}},
                                                         {"request_range": {"key": b"a", "revision": 2}}]))
    history.answered(read, answer(facts["read_at"], {"response_range": {"kvs": facts["page"], "count": facts["count"], "more": True}},
                                  {"response_range": {"kvs": [facts["past"]], "count": 1}}))
    history.restored("backup", pb.RangeResponse(header={"revision": facts["backup_at"]}, kvs=facts["backup"]), *facts["backup_window"])
    history.delivered(1, pb.WatchResponse(events=facts["events"]))
    position = history.delivered(3, pb.WatchResponse(events=facts["resumed"]))
    history.delivered(position, pb.WatchResponse(header={"revision": facts["progress"]}))
    history.finish()


class Checker(unittest.TestCase):
    def test_accepts_correct_histories(self):
        check()
        check(backup=[A2])
        check(backup=[A3, B3, C3])

    def test_rejects_corrupted_histories(self):
        for problem, changes in (
            ("stale reply", {"read_at": 1}),
            ("no watch delivered", {"read_at": 5}),
            ("wrong reply", {"read_at": 2}),
            ("wrong reply", {"page": [A2, B3]}),
            ("wrong reply", {"count": 2}),
            ("wrong reply", {"past": A3}),
            ("before its call was sent", {"first_at": 3}),
            ("reported otherwise", {"swap_refused": True}),
            ("wrong events", {"swap_if": 1}),
            ("executed twice", {"events": [EVENTS[0], {"kv": A3 | {"value": b"first"}}]}),
            ("out of sequence", {"events": EVENTS[1:]}),
            ("out of sequence", {"resumed": SWAPPED + EXPIRED}),
            ("wrong events", {"events": EVENTS[:2]}),
            ("wrong events", {"events": [EVENTS[0], *SWAPPED[::-1]]}),
            ("wrong events", {"events": [EVENTS[0], {"kv": A3}, *SWAPPED[1:]]}),
            ("wrong events", {"events": EVENTS[:-1]}),
            ("without a cause", {"events": [*EVENTS[:4], EXPIRED[0] | {"prev_kv": A3}]}),
            ("two watches differ", {"resumed": EXPIRED[:1]}),
            ("progress overtook", {"progress": 5}),
            ("expired early", {"expires": 100}),
            ("lacks revision 2", {"backup": []}),
            ("not the state of one revision", {"backup": [A2, B3, C3]}),
            ("not the state of one revision", {"backup": [A3, B3]}),
            ("has a later write", {"backup_window": (0, 1)}),
            ("reuses revisions", {"backup_at": 3}),
        ):
            with self.subTest(changes), self.assertRaisesRegex(Anomaly, problem):
                check(**changes)

    def test_rejects_two_writes_with_one_revision(self):
        history = History(1, lambda: 0)
        for call in [history.begin(kv["value"], pb.TxnRequest(success=puts(kv))) for kv in (A2, A3)]:
            history.answered(call, answer(2, {"response_put": {}}))
        with self.assertRaisesRegex(Anomaly, "a write is lost"):
            history.delivered(1, pb.WatchResponse(events=EVENTS[:1]))


if __name__ == "__main__":
    unittest.main()
