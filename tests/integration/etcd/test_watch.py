"""The Watch service. full_coordination.py also runs the Compatible tests against etcd."""
import collections
import random
import unittest

from etcd_client import Etcd, pb
from two_clients import TwoClients


class Compatible:
    def test_start_revisions(self):
        past = [self.put(), self.put()]
        streams = [self.watch(start_revision=start) for start in (past[1], 0, past[1] + 2)]
        revisions = [past[1], self.put(), self.put()]
        for skipped, stream in enumerate(streams):
            self.assert_revisions(stream, revisions[skipped:])

    def test_catching_up_gives_exactly_the_changes_of_the_range(self):
        """The widest range has more changes than the gateway looks up by key."""
        rng, changes = random.Random(1), []
        for _ in range(60):
            names = [b"%d/%d" % divmod(number, 10) for number in rng.sample(range(60), 50)] + [b"6"]
            revision = self.a.Txn(success=[{"request_put": {"key": self.key + name}} for name in names]).header.revision
            changes += [(self.key + name, revision) for name in names]
            changes.append((gone := self.key + rng.choice(names), self.a.DeleteRange(key=gone).header.revision))
        for low, high in (b"", b"7"), (b"1/", b"2/"), (b"2/5", b"3/1"), (b"6", None), (b"3/3", None):
            for start in changes[0][1], changes[len(changes) // 2][1], changes[-300][1]:
                first, end = self.key + low, high and self.key + high
                expected = [(key, revision) for key, revision in changes
                            if revision >= start and (first <= key < end if end else key == first)]
                events = self.events(self.watch(key=first, range_end=end or b"", start_revision=start), len(expected))
                self.assertEqual([(event.kv.key, event.kv.mod_revision) for event in events], expected)

    def test_filters_and_previous_values(self):
        options = [{}, {"prev_kv": True}, {"filters": ["NOPUT"]}, {"filters": ["NODELETE"]}]
        live = [self.watch(**option) for option in options]
        first = self.put(value=b"1")
        self.put(value=b"2")
        self.a.DeleteRange(key=self.key)
        kvs = [pb.KeyValue(key=self.key, value=b"%d" % n, version=n, create_revision=first, mod_revision=first + n - 1)
               for n in (1, 2)] + [pb.KeyValue(key=self.key, mod_revision=first + 2)]
        plain = [pb.Event(kv=kv, type="PUT" if kv.version else "DELETE") for kv in kvs]
        full = [pb.Event(kv=event.kv, type=event.type, prev_kv=kv) for event, kv in zip(plain, [None, *kvs], strict=False)]
        for stream, option, expected in zip(live, options, [plain, full, plain[2:], plain[:2]], strict=True):
            self.assertEqual(self.events(stream, len(expected)), expected)
            self.assertEqual(self.events(self.watch(start_revision=first, **option), len(expected)), expected)

    def test_ids_and_cancellation(self):
        stream = self.watch(watch_id=1)
        for fields, expected in [({}, (0, "")), ({}, (2, "")),
                                 ({"watch_id": 2}, (-1, "mvcc: duplicate watch ID provided on the WatchStream")),
                                 ({"range_end": self.key}, (-1, "mvcc: watcher range is empty"))]:
            stream.send(create_request={"key": self.key, **fields})
            reply = stream.receive()
            self.assertEqual((reply.watch_id, reply.cancel_reason), expected)
            self.assertEqual((reply.created, reply.canceled), (True, reply.watch_id < 0))
        for watch_id in (77, 0, 1):
            stream.send(cancel_request={"watch_id": watch_id})
        stream.close_send()
        self.assertEqual([(r.watch_id, r.canceled) for r in (stream.receive(), stream.receive())], [(0, True), (1, True)])
        self.put()
        self.assertEqual(stream.receive().watch_id, 2)

    def test_compacted_start(self):
        first, second = self.put(), self.put()
        self.a.Compact(revision=second)
        for start in (first, -5):
            reply = self.watch(start_revision=start).receive()
            self.assertEqual((reply.canceled, reply.compact_revision, reply.header.revision), (True, second, 0))
        self.assert_revisions(self.watch(start_revision=second), [second])

    def test_only_fragments_split_a_revision(self):
        for n in range(8):
            self.put(b"%d" % n, bytes(600_000))
        whole, fragmented = self.watch(prev_kv=True), self.watch(prev_kv=True, fragment=True)
        self.a.DeleteRange(**self.keys)
        replies = [fragmented.receive()]
        while replies[-1].fragment:
            replies.append(fragmented.receive())
        self.assertGreater(len(replies), 1)
        self.assertTrue([event for reply in replies for event in reply.events] == self.events(whole, 8))

    def test_overlapping_ranges(self):
        rng = random.Random(1)
        names = [self.key + bytes([n]) + tail for n in range(20) for tail in (b"", b"\0")]
        stream = self.enterContext(self.b.Watch())
        expected = {}
        for watch_id in range(1, 401):
            low, high = sorted(rng.sample(range(len(names)), 2))
            end, high = rng.choice([(names[high], high), (b"", low + 1), (b"\0", None)])
            stream.send(create_request={"key": names[low], "range_end": end, "watch_id": watch_id})
            expected[watch_id] = names[low:high]
        for watch_id in rng.sample(sorted(expected), 200):
            stream.send(cancel_request={"watch_id": watch_id})
            del expected[watch_id]
        for _ in range(600):
            stream.receive()
        rng.shuffle(names)
        self.a.Txn(success=[{"request_put": {"key": name}} for name in names])
        while expected:
            reply = stream.receive()
            self.assertEqual([event.kv.key for event in reply.events], sorted(expected.pop(reply.watch_id), key=names.index))


class Watch(Compatible, TwoClients):
    def test_progress_follows_acknowledged_writes(self):
        stream = self.watch()
        for _ in range(20):
            watched, other = self.put(), self.a.Put(key=b"other").header.revision
            stream.send(progress_request={})
            self.assert_revisions(stream, [watched])
            reply = stream.receive()
            self.assertEqual((reply.watch_id, reply.header.revision), (-1, other))

    def test_no_progress_before_a_future_start(self):
        stream = self.watch(start_revision=self.put() + 5)
        stream.send(progress_request={})
        stream.send(cancel_request={"watch_id": 0})
        self.assertTrue(stream.receive().canceled)
        stream.send(progress_request={})
        self.assertEqual(stream.receive().watch_id, -1)

    def test_compaction_spares_a_current_watcher(self):
        self.put(value=b"0")
        stream = self.watch(prev_kv=True)
        for n in range(1, 21):
            self.a.Compact(revision=self.put(value=b"%d" % n))
        self.assertEqual([int(event.prev_kv.value) for event in self.events(stream, 20)], list(range(20)))

    def test_slow_watchers_catch_up_before_progress(self):
        slow = self.enterContext(Etcd(self.servers[1].address, options=[("grpc.http2.bdp_probe", 0)]))
        stream = self.watch(slow)
        for _ in range(9):
            stream.send(create_request=self.keys)
            stream.receive()
        revisions = [self.put(value=bytes(40_000)) for _ in range(40)]
        stream.send(progress_request={})
        seen = collections.defaultdict(list)
        while (reply := stream.receive()).events:
            seen[reply.watch_id] += [event.kv.mod_revision for event in reply.events]
        self.assertEqual(seen, dict.fromkeys(range(10), revisions))

    def test_progress_in_a_permanent_backlog(self):
        for has_live_watcher in False, True:
            slow = self.enterContext(Etcd(self.servers[1].address, options=[("grpc.http2.bdp_probe", 0)]))
            revisions = [self.put(value=bytes(400_000)) for _ in range(20)]
            stream = self.watch(slow, start_revision=revisions[0])
            if has_live_watcher:
                stream.send(create_request={"key": b"live"})
            stream.send(progress_request={})
            seen, progress = [], {}
            while len(progress) < 1 + has_live_watcher:
                self.assertLess(len(seen), 80, "no progress response")
                reply = stream.receive()
                if not reply.events and not reply.created:
                    progress[reply.watch_id] = reply.header.revision
                elif reply.watch_id == 0:
                    seen += [event.kv.mod_revision for event in reply.events]
                    revisions += [self.put(value=bytes(400_000)) for _ in reply.events]
                    self.a.Put(key=b"live")
            stream.close()
            self.assertEqual(sorted(progress), [0, 1] if has_live_watcher else [-1])
            self.assertGreaterEqual(min(progress.values()), revisions[19])
            self.assertEqual(seen, [revision for revision in revisions if revision <= progress[min(progress)]])

    def test_watchers_join_during_writes(self):
        first = self.put()
        streams, writes = [], []
        for _ in range(10):
            writes += [client.Put.future(key=self.key, value=bytes(4000)) for client in (self.a, self.b) * 10]
            streams.append(self.watch(start_revision=first))
        revisions = sorted(write.result().header.revision for write in writes)
        for stream in streams:
            self.assert_revisions(stream, [first, *revisions])


if __name__ == "__main__":
    unittest.main()
