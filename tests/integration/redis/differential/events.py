"""Also compares the keyspace events of the random commands."""
import itertools

from .comparison import Comparison

FENCE = "fence"


class EventComparison(Comparison):
    """`subscribers` is a Pair. One group delivers its events in the order of their commits."""

    def __init__(self, seed, pairs, subscribers):
        super().__init__(seed, pairs)
        self.subscribers = subscribers

    def take_events(self):
        for client, subscriber in zip(self.pair, self.subscribers):
            client("EVAL", "redis.call('SELECT', 9) redis.call('SET', ARGV[1], 1) redis.call('DEL', ARGV[1])", 0, FENCE)
            messages = (message[2:] for message in iter(subscriber.read, None))
            yield list(itertools.takewhile(lambda message: message != [b"__keyevent@9__:del", FENCE.encode()], messages))

    def compare_events(self, commands):
        for at, (actual, expected) in enumerate(itertools.zip_longest(*self.take_events())):
            self.require(actual == expected, [f"event {at} of", *commands], actual, expected)

    def send(self, *commands):
        replies = super().send(*commands)
        self.compare_events(commands)
        return replies

    def compare_data(self):
        """The other tests do that."""
