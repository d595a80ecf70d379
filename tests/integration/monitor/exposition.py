"""Reads Prometheus' text format strictly, and judges names by Prometheus' conventions. Whatever is not as it should be raises
AssertionError with the line."""
import math
import re

NAME = r"[a-z][a-z0-9_]*"
HEAD = re.compile(rf"# (HELP|TYPE) ({NAME}) (\S.*)")
SAMPLE = re.compile(rf'({NAME})(?:\{{({NAME}="[^"\\\n]*"(?:,{NAME}="[^"\\\n]*")*)\}})? (\S+)')
LABEL = re.compile(rf'({NAME})="([^"]*)"')
VALUE = re.compile(r"[0-9]+(\.[0-9]+)?(e[+-][0-9]+)?")
# Base units only; a part of a name that says another one is wrong.
WRONG_UNITS = re.compile(r"_(ms|us|ns|milliseconds|micros|minutes|hours|kb|mb|kib|mib|kilobytes|megabytes|percent)(_|$)")


class Family:
    def __init__(self, name, words):
        self.name, self.help, self.type = name, words, None
        self.samples = {}  # (name, labels) -> value

    def __repr__(self):
        return f"{self.type} {self.name}"


def parse(text):
    """Families by name."""
    assert text.endswith("\n"), "the last line has no end"
    families = {}
    family = None
    for line in text[:-1].split("\n"):
        head = HEAD.fullmatch(line)
        if head is not None:
            kind, name, words = head.groups()
            if kind == "HELP":
                assert name not in families, f"a family is there twice, or in two parts: {line}"
                family = families[name] = Family(name, words)
            else:
                assert family is not None and name == family.name and family.type is None, f"no HELP before it: {line}"
                assert words in ("counter", "gauge", "histogram"), line
                family.type = words
            continue
        sample = SAMPLE.fullmatch(line)
        assert sample is not None, f"neither a head nor a sample: {line!r}"
        name, labels, value = sample.groups()
        assert family is not None and family.type is not None, f"no HELP and TYPE before it: {line}"
        own = [family.name + end for end in ("_bucket", "_sum", "_count")] if family.type == "histogram" else [family.name]
        assert name in own, f"it stands within {family}: {line}"
        assert VALUE.fullmatch(value), f"not a number: {line}"
        pairs = LABEL.findall(labels or "")
        assert len({label for label, _ in pairs}) == len(pairs), f"a label is there twice: {line}"
        key = (name, frozenset(pairs))
        assert key not in family.samples, f"it is there twice: {line}"
        family.samples[key] = float(value)
    return families


def check_names(families):
    for name, family in families.items():
        assert name.startswith(("shardkv_", "process_")), name
        assert not WRONG_UNITS.search(name), f"{name}: base units are seconds and bytes"
        assert name.endswith("_total") == (family.type == "counter"), f"{family}: counters end in _total, and nothing else does"
        assert not name.endswith(("_count", "_sum", "_bucket")), f"{name}: the end belongs to histograms"
        if family.type == "histogram":
            assert name.endswith("_seconds"), name


def check_histograms(families, sums_hold=True):
    """Buckets grow up to +Inf, which is the count, and the sum is one that they allow, unless something was added while they were
    read. Returns how many there are."""
    seen = 0
    for family in families.values():
        if family.type != "histogram":
            continue
        rows = {}
        for (name, labels), value in family.samples.items():
            le = dict(labels).get("le")
            rest = frozenset(pair for pair in labels if pair[0] != "le")
            assert (le is not None) == name.endswith("_bucket"), (name, labels)
            row = rows.setdefault(rest, {"buckets": {}})
            if le is None:
                row[name[len(family.name):]] = value
            else:
                row["buckets"][math.inf if le == "+Inf" else float(le)] = value
        for labels, row in rows.items():
            where = (family.name, sorted(labels))
            buckets = sorted(row["buckets"].items())
            assert len(buckets) > 2 and buckets[-1][0] == math.inf, where
            assert all(a[1] <= b[1] for a, b in zip(buckets, buckets[1:])), (where, buckets)
            assert buckets[-1][1] == row["_count"], (where, row)
            least = most = below = lower = 0.0
            for bound, count in buckets:
                inside = count - below
                least += inside * lower
                most += inside * bound if inside > 0 else 0
                below, lower = count, bound
            low, high = row["_sum"] * 1.000001 + 1e-9, most * 1.000001 + 1e-9  # numbers have 15 digits
            assert not sums_hold or (least <= low and row["_sum"] <= high), (where, least, row["_sum"], most)
            seen += 1
    return seen


def value(families, name, **labels):
    """The sum of all samples of `name` that have these labels; 0 when there are none."""
    family = families.get(name) or families[re.sub(r"_(count|sum|bucket)$", "", name)]
    wanted = set(labels.items())
    return sum(number for (sample, pairs), number in family.samples.items() if sample == name and wanted <= pairs)
