"""A watch learns its position in a shard that has become quiet, so that it can resume at a restarted replica."""
import unittest
from concurrent.futures import ThreadPoolExecutor

import ordered
from cluster import wait_until
from tenants import TenantCase

PREFIX = 1


class WatchPositions(TenantCase):
    def test_a_resumed_watch_passes_the_changes_of_other_keys(self):
        self.add_prefix("t/", ["m"], [])
        quiet, db = ordered.range_of(self.cluster, "t/a"), self.connect("root")
        self.assertEqual(ordered.range_of(self.cluster, "t/z").group, quiet.group)
        pool = self.enterContext(ThreadPoolExecutor())

        def watch(**fields):
            stream = self.call("root", quiet.group, "Kv/Watch", watch_id=1, shard=quiet.shard, what=PREFIX, name=b"t/a",
                               follows_ranges=True, **fields)
            self.addCleanup(stream.cancel)
            return stream

        def await_position(stream, version):
            found = pool.submit(any, (position.after == version for reply in stream for position in reply.told))
            wait_until(lambda: db.put("t/z", "") and found.done(), f"the watch reaches position {version}")
            self.assertTrue(found.result())

        live = watch()
        start = next(live).after
        version = db.put("t/b", "")
        await_position(live, version)
        await_position(watch(resume=True, after=start), version)


if __name__ == "__main__":
    unittest.main()
