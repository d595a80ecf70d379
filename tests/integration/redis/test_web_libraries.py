"""Unchanged libraries for sessions, caches, rate limits and locks, each used through two gateways at once."""
# The checks, which run without faults:
#
#   Django with django-redis  a session survives login and ends at logout; bulk operations, patterns, counters, expiry and
#                             locks
#   Express with connect-redis
#                             two sites share a session
#   limits, rate-limiter-flexible
#                             exactly the limit is admitted, with concurrent requests through both gateways
#   Redlock                   a lock on three keys has one holder at a time; an abandoned lock expires
#   Rails cache               a 300 kB entry, bulk operations, patterns and counters

import subprocess
import unittest
from concurrent.futures import ThreadPoolExecutor

import django.conf
import limits
from applications import running, url_of
from cluster import Cluster, wait_until
from django.contrib.sessions.backends.cache import SessionStore
from django.core.cache import caches
from django.test import override_settings
from redis_gateway import BIN_DIR, Gateway


def setUpModule():
    global urls
    cluster = unittest.enterModuleContext(Cluster(BIN_DIR))
    urls = [url_of(unittest.enterModuleContext(Gateway(cluster))) for _ in range(2)]
    backends = {name: {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": url} for name, url in zip(("default", "other"), urls)}
    django.conf.settings.configure(SECRET_KEY="test", CACHES=backends)
    django.setup()


class Django(unittest.TestCase):
    def setUp(self):
        self.one, self.other = caches["default"], caches["other"]

    def test_session_survives_login_and_ends_at_logout(self):
        session = SessionStore()
        session["cart"] = [1, 2]
        session.save()
        with override_settings(SESSION_CACHE_ALIAS="other"):
            elsewhere = SessionStore(session.session_key)
        elsewhere.cycle_key()
        key = elsewhere.session_key
        self.assertFalse(session.exists(session.session_key))
        self.assertEqual(SessionStore(key)["cart"], [1, 2])
        elsewhere.flush()
        self.assertNotIn("cart", SessionStore(key))

    def test_cache_handles_many_keys(self):
        values = {f"user:{number}": {"id": number} for number in range(50)}
        self.one.set_many(values)
        self.assertEqual(self.other.get_many([*values, "absent"]), values)
        self.assertEqual(self.other.delete_pattern("user:?"), 10)
        self.assertCountEqual(self.one.iter_keys("user:*"), list(values)[10:])
        self.one.clear()
        self.assertEqual(self.other.get_many(values), {})

    def test_cache_counts_and_expires(self):
        self.assertTrue(self.one.add("views", 1, timeout=3600))
        self.assertFalse(self.other.add("views", 7))
        self.assertEqual(self.other.incr("views", 2), 3)
        self.assertIn(self.one.ttl("views"), range(1, 3601))
        self.assertTrue(self.one.touch("views", 0.05))
        wait_until(lambda: self.other.get("views") is None, "the entry expires")

    def test_cache_lock_excludes(self):
        with self.one.lock("report"):
            self.assertFalse(self.other.lock("report").acquire(blocking=False))
        self.assertTrue(self.other.lock("report").acquire(blocking=False))


class Limits(unittest.TestCase):
    def test_each_strategy_admits_exactly_the_limit(self):
        storages = [limits.storage.storage_from_string(url) for url in urls]
        limit = limits.parse("25/hour")
        for name, strategy in limits.strategies.STRATEGIES.items():
            with self.subTest(name), ThreadPoolExecutor(6) as pool:
                limiters = [strategy(storage) for storage in storages]
                hits = [pool.submit(limiter.hit, limit, name) for limiter in limiters * 20]
                self.assertEqual(sum(hit.result() for hit in hits), 25)
                limiters[0].clear(limit, name)
                self.assertEqual(limiters[1].get_window_stats(limit, name)[1], 25)


class OtherLanguages(unittest.TestCase):
    def assert_passes(self, *command):
        with running([*command, *urls], subprocess.PIPE) as process:
            output = process.communicate(timeout=240)[0]
        self.assertEqual(process.returncode, 0, output.decode(errors="replace"))

    def test_express_sessions_rate_limiter_and_redlock(self):
        self.assert_passes("node", "web.cjs")

    def test_rails_cache(self):
        self.assert_passes("ruby", "rails_cache.rb")


if __name__ == "__main__":
    unittest.main()
