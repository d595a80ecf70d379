"""Random commands cause the same keyspace events as in Redis, in the same order."""
import os
import unittest

from differential.comparison import DifferentialCase, Pair
from differential.events import EventComparison


class Events(DifferentialCase):
    def test_the_events_match_those_of_redis(self):
        subscribers = Pair(*(self.enterContext(server.client()) for server in (self.gateways[0], self.redis)))
        for subscriber in subscribers:
            self.assertEqual(subscriber("CONFIG", "SET", "notify-keyspace-events", "KEAn"), "OK")
            subscriber("PSUBSCRIBE", "__key*__:*")
        self.compare(int(os.environ.get("SEED", "3")), int(os.environ.get("STEPS", "400")),
                     lambda seed, pairs: EventComparison(seed, pairs, subscribers))


if __name__ == "__main__":
    unittest.main()
