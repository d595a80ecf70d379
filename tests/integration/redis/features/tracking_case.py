"""What the tests of CLIENT TRACKING share."""
from two_gateways import TwoGatewaysTest

EVERYTHING = (">", [b"invalidate", None])


def invalidation(*keys):
    return ">", [b"invalidate", [key.encode() for key in keys]]


class TrackingCase(TwoGatewaysTest):
    def track(self, *options, server=None):
        """BCAST waits for the watches, however long they take to open."""
        client = self.connect(server or self.near)
        client("HELLO", 3, "SETNAME", "end")
        for words in (("ON", "BCAST", "PREFIX", "unused"), ("OFF",), ("ON", *options)):
            self.assertEqual(client("CLIENT", "TRACKING", *words), "OK")
        return client
