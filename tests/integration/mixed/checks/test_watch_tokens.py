"""A token has reached another only if no range or hash shard lags."""
import unittest

from watch_tokens import Span, decode, has_reached, has_spans


def token(*spans, hashed=9):
    body = b"".join(bytes([0, len(start), *start, 0, len(end), *end, 8, position]) for start, end, position in spans)
    return bytes([3, 0, 0, 0, 0, 8, len(spans), *body, hashed, 1, *bytes(8)])


class WatchTokens(unittest.TestCase):
    def test_bounds_share_prefixes(self):
        encoded = b"\x03...." + b"\x08\x02" + b"\x02\x00\x02\x01m\x09\xac\x02" + b"\x03\x00\x01\x010\x0a\x07" + bytes(8)
        self.assertTrue(has_spans(encoded))
        self.assertFalse(has_spans(b"\x01...."))
        self.assertEqual(decode(encoded, b"w/"), ([Span(b"w/", b"w/m", 300), Span(b"w/m", b"w0", 7)], []))

    def test_every_key_must_have_caught_up(self):
        reference = token((b"a", b"b", 5), (b"b", b"", 20))
        for expected, candidate in [(True, reference),
                                    (True, token((b"a", b"", 21))),
                                    (True, token((b"a", b"b", 5), (b"b", b"c", 21), (b"c", b"", 22))),
                                    (False, token((b"a", b"b", 4), (b"b", b"", 99))),
                                    (False, token((b"a", b"", 19))),
                                    (False, token((b"a", b"b", 5), (b"b", b"c", 21), (b"c", b"", 0))),
                                    (False, token((b"a", b"b", 99))),
                                    (False, token((b"a", b"", 21), hashed=8))]:
            self.assertEqual(has_reached(candidate, reference, b"tag"), expected, decode(candidate, b"tag"))


if __name__ == "__main__":
    unittest.main()
