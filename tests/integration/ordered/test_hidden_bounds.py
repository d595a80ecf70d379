"""No reply to a restricted user contains a bound outside its permissions."""
import unittest

import ordered
from tenants import TenantCase

PREFIX, REDIS_EVENTS = 1, 2


class HiddenBounds(TenantCase):
    def open_streams(self, user, place):
        watch = {"watch_id": 1, "shard": place.shard, "what": PREFIX, "follows_ranges": True}
        return {"configs": self.call(user, 0, "Controller/Watch", latest_only=True, with_updates=True),
                "watch": self.call(user, place.group, "Kv/Watch", name=b"t/bob/", **watch),
                "events": self.call(user, place.group, "Kv/Watch", name=b"t/", filter=REDIS_EVENTS, **watch)}

    def check(self, user, name, reply):
        """The administrator's replies show that the test would find a bound."""
        raw = reply if isinstance(reply, bytes) else reply.SerializeToString()
        self.assertEqual(b"SECRET" in raw, user == "root", (user, name, raw))

    def test_replies_have_no_bound_of_another_tenant(self):
        self.add_user("bob", "t/bob/")
        self.add_prefix("t/", ["alice/SECRET", "carol/SECRET"], [])
        place = ordered.range_of(self.cluster, "t/bob/")
        old = next(self.call("root", 0, "Controller/Query", latest=True)).config
        streams = [(user, *item) for user in ("root", "bob") for item in self.open_streams(user, place).items()]
        for user, name, stream in streams:
            self.check(user, name, next(stream))
        db = self.connect("bob")
        watch = self.enterContext(db.watch(prefix="t/bob/"))
        ordered.split(self.cluster, "t/bob/own")
        for user, name, stream in streams:
            self.check(user, name, next(reply for reply in stream if b"t/bob/own" in reply.SerializeToString()))
        db.put("t/bob/z", "")
        self.assertEqual(watch.next(timeout=60).key, b"t/bob/z")
        self.assertEqual(len(list(db.scan(prefix="t/bob/", consistent=True))), 1)

        calls = [(0, "Controller/Query", {"latest": True, "with_moved": True}),
                 (0, "Controller/Query", {"number": old.number}),
                 (0, "Controller/Query", {"latest": True, "known_number": old.number, "known_instance_id": old.foundation}),
                 (place.group, "Kv/Batch", {"batch_id": 1, "reads": True, "map_version": 1}),
                 (place.group, "Admin/Status", {"with_map": True, "with_ranges": True, "with_range_stats": True, "split_bytes": 1})]
        for user in "root", "bob", "root":
            for group, method, fields in calls:
                self.check(user, method, next(self.call(user, group, method, **fields)))
            self.check(user, "list", self.cluster.ctl("ordered list", user).encode())
        self.assertIn("t/bob/own", self.cluster.ctl("ordered list", "bob"))
        self.check("bob", "status", self.cluster.ctl("status --json", "bob").encode())
        self.assertIn("permission to read all keys", self.cluster.run("config", "save", "saved", user="bob").stderr)

        self.grant("bob", "other/")
        self.grant("bob", "t/bob/", "revoke")
        self.assertNotIn("t/bob/own", self.cluster.ctl("ordered list", "bob"))


if __name__ == "__main__":
    unittest.main()
