"""Expands the templates in commands.txt. The output depends only on the seed."""
import hashlib
import pathlib
import re

TYPES = ("string", "bits", "list", "hash", "set", "zset", "stream")
DATABASES = (0, 1, 15)
KEY_BYTES_MAX = 4000
ABSOLUTE_TIME_MIN = 8_000_000_000  # later than any time that a relative TTL produces
SCRIPTS = (
    "return {KEYS[1], ARGV[1], #ARGV, 3.7, true, false, {ok = 'fine'}, {err = 'BAD thing'}, nil, 1}",
    "redis.call('SET', KEYS[1], ARGV[1]) return redis.call('INCRBY', KEYS[2], ARGV[2])",
    "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0",
    "local item = redis.call('RPOP', KEYS[1]) return item and redis.pcall('ZADD', KEYS[2], ARGV[2], item)",
    "redis.call('SELECT', 1) return redis.call('APPEND', KEYS[1], ARGV[1])",
    "return {cjson.encode(ARGV), cmsgpack.unpack(cmsgpack.pack(ARGV)), redis.sha1hex(ARGV[1])}",
    "return {{double = 0.1}, {map = {a = ARGV[1]}}, {set = {b = true}}}",
    "return undefined_name",
)
INTEGER_LIMITS = (2**63 - 1, -2**63, 2**63, 2**53 + 1)
NOT_NUMBERS = ("", "junk", "1x", "nan", "--1")
ODD_NUMBERS = (0, -1, 1, 2, "1.5", "+1", "01", " 1", "1 ", "-0", "1e400", "inf", "0x10", *INTEGER_LIMITS)
# In a template with one of these words, a misplaced argument could set a short TTL, block forever, request gigabytes,
# or have an unspecified result.
FRAGILE = re.compile(r"seconds|time|_key|RAND|SCAN|OBJECT|SETBIT|SETRANGE|BITFIELD|EVAL|FCALL|database")
BRACKETS = {"(": ")", "[": "]", "{": "}", "<": ">"}


def parse(tokens, end=None):
    """Returns alternatives. Each is a list of words and of (opening bracket, alternatives)."""
    alternatives = [[]]
    for token in tokens:
        if token == end:
            break
        if token == "|":
            alternatives.append([])
        else:
            alternatives[-1].append((token, parse(tokens, BRACKETS[token])) if token in BRACKETS else token)
    return alternatives


def load_templates(name="commands.txt"):
    for line in pathlib.Path(__file__).with_name(name).read_text().splitlines():
        if line.startswith("= "):
            family = line[2:]
        elif line and not line.startswith("#"):
            weight, text = re.fullmatch(r"(?:(\d)\* )?(.*)", line).groups()
            tokens = re.findall(r"[][(){}<>|]|[^][(){}<>| ]+", text)
            yield from [(family, parse(iter(tokens)), bool(FRAGILE.search(text)))] * int(weight or 1)


TEMPLATES = list(load_templates())


def differs_by_design(command):
    """The command reference lists these differences."""
    name, *arguments = command
    has_long_key = any(isinstance(key, bytes) and len(key) > KEY_BYTES_MAX for key in arguments[:1])
    inspects_object = name == "OBJECT" and len(arguments) == 2 and arguments[1] != "MISSING"
    saturates_minimum = name == "BITFIELD" and {"SAT", "SET", -2**63} <= set(arguments)
    may_rank_with_score = name in ("ZRANK", "ZREVRANK") and len(arguments) > 2  # Redis 7.0 has no WITHSCORE
    return has_long_key or inspects_object or saturates_minimum or may_rank_with_score


class Values:
    """Has a method for each lowercase word of the templates."""

    def __init__(self, rng):
        self.rng = rng
        self.family = None
        self.stream_time = 1

    def pick(self, *choices):
        return self.rng.choice(choices)

    def usually(self, common, *rare):
        return common if self.rng.random() < 0.88 else self.pick(*rare)

    def key(self):
        other = self.pick(*TYPES)
        family = self.usually(self.family, other) if self.family in TYPES else other
        return self.pick(f"{family}0", f"{family}0", f"{family}1", f"{{tag}}\0\xff{family}")

    def lex_key(self):
        return self.usually("lex0", "lex1")

    def hll_key(self):
        return self.pick("hll0", "hll1", "hll2")

    def geo_key(self):
        return self.usually("geo0", "geo1")

    def longitude(self):
        return self.rng.uniform(-180, 180) / self.pick(1, 1000)

    def latitude(self):
        return self.rng.uniform(-85, 85) / self.pick(1, 1000)

    def distance(self):
        return self.usually(10 ** self.rng.uniform(0, 5), 0, -1, "inf")

    def unit(self):
        return self.pick("m", "KM", "km", "ft", "mi")

    def sort_key(self):
        return "sortable"

    def text_key(self):
        return self.pick("text0", "text1")

    def database(self):
        return self.usually(self.pick(*DATABASES), -1, 16)

    def text(self):
        return "".join(self.rng.choices("abc", k=self.rng.randrange(40)))

    def blob(self):
        return self.pick(b"\1", b"\xff", b"blob") * self.pick(1500, 5000, 20000, 70000)

    def value(self):
        return self.pick(self.text, self.integer, self.float, self.member)()

    def member(self):
        return self.usually(self.pick(*"abcde", "ab", 0, 1, -2, 10), "", b"\xff\0\r\n", "01", self.wide_member())

    def wide_member(self):
        return f"b{self.rng.randrange(1500):04}".ljust(60, ".")

    def integer(self):
        return self.usually(self.rng.randint(-300, 300), *INTEGER_LIMITS)

    def float(self):
        return self.usually(self.pick(self.rng.randint(-3, 3), self.rng.randint(-50, 50) / 10),
                            "inf", "-inf", "-0", "1e308", "5e-324", "1e18", ".5")

    def index(self):
        return self.pick(0, -1, self.rng.randint(-6, 6), self.rng.randint(-6, 6), self.rng.randint(-900, 900))

    def count(self):
        return self.usually(self.rng.randint(1, 5), 0, -1, 100, 2000)

    def offset(self):
        return self.usually(self.rng.randrange(100), -1, 2**32, 65535, 8 * 65536 - 3, self.rng.randrange(200_000))

    def width(self):
        return self.pick("i", "u") + str(self.pick(1, 5, 8, 16, 33, 63, 64))

    def seconds(self):
        """Nothing expires during a test, and GT and LT compare times that are far apart."""
        return self.usually(self.rng.randrange(100_000, 10**9, 2000), 0, -5, 2**63 - 1)

    def milliseconds(self):
        return min(self.seconds() * 1000, 2**63 - 1)

    def time(self):
        return self.usually(ABSOLUTE_TIME_MIN + self.rng.randrange(3), 0, -1)

    def time_ms(self):
        return self.usually(ABSOLUTE_TIME_MIN * 1000 + self.pick(0, 499, 500, 1000), 0, -1)

    def timeout(self):
        return self.usually("0.002", -1)

    def timeout_ms(self):
        return self.usually(1, -1)

    def pattern(self):
        return self.pick("*", "?", "*1*", "s*", "[a-h]*", "[^b]*", "b00*", "\\a", "{tag}*", "list0")

    def lookup(self):
        return self.pick("#", "nosort", "string*", "hash*->F", "hash*->a")

    def score_bound(self):
        return self.pick("", "", "(") + str(self.pick("-inf", "+inf", self.float(), self.float(), self.index()))

    def name_bound(self):
        name = self.pick(*"abce", "", self.wide_member(), self.wide_member())
        return self.pick("-", "+", "[" + name, "[" + name, "(" + name, "(" + name)

    def next_id(self):
        self.stream_time += self.pick(0, 1)
        return f"{self.stream_time}-{self.pick('*', '*', 0, 1)}"

    def later_id(self):
        self.stream_time += 1
        return self.stream_time

    def id(self):
        return self.usually(f"{max(0, self.stream_time - self.rng.randrange(12))}{self.pick('', '-0', '-1')}", 0, "0-1")

    def id_bound(self):
        return self.pick("-", "+", self.id(), f"({self.id()}")

    def queue(self):
        """A stream with groups. It is never watched, because Redis's WATCH misses their changes."""
        return self.usually("queue0", "queue1")

    def group(self):
        return self.usually("G", "H", "")

    def consumer(self):
        return self.pick("ann", "bob", "", b"\xff\0")

    def read_id(self):
        return self.pick(">", ">", ">", 0, self.id())

    def idle_time(self):
        return self.pick(0, 0, -1, 5_000_000)

    def script(self):
        return self.pick(*SCRIPTS)

    def function(self):
        return self.usually("first", "FIRST", "second")

    def library_name(self):
        return self.usually("one", "ONE", "two", "t*")

    def library(self):
        flags = self.usually(self.pick("", "'no-writes'"), "'allow-stale', 'ALLOW-OOM'", "'odd'")
        return (f"#!lua name={self.library_name()}\nredis.register_function{{function_name = '{self.function()}', flags = {{{flags}}}, "
                f"callback = function(KEYS, ARGV) {self.script()} end}}")

    def digest(self):
        return self.usually(hashlib.sha1(self.script().encode()).hexdigest(), "0" * 40)


class Generator:
    def __init__(self, rng, templates=TEMPLATES):
        self.rng = rng
        self.templates = templates
        self.values = Values(rng)

    def expand(self, alternatives):
        for item in self.rng.choice(alternatives):
            if isinstance(item, str):
                yield getattr(self.values, item)() if item.islower() else item
            else:
                repeats = {"(": (1,), "[": (0, 1), "{": (1, 2, 3, 5), "<": (100, 300, 700)}[item[0]]
                for _ in range(self.rng.choice(repeats)):
                    yield from self.expand(item[1])

    def spoil(self, command, fragile):
        at = self.rng.randrange(1, len(command) + 1)
        before, after = command[:at], command[at + 1:]
        junk = self.rng.choice(NOT_NUMBERS)
        choices = [before, [*command, junk]]
        if not re.match("lex|hll|geo|sortable|text|MISSING", str(command[at % len(command)])) and "SCAN" not in command[0]:
            choices.append([*before, junk, *after])
        if not fragile:
            choices += [before + after, command + command[at:]] + [[*before, self.rng.choice(ODD_NUMBERS), *after]] * 3
        return self.rng.choice(choices)

    def command(self):
        """Often stays in one family, so that the commands of a pipeline depend on each other."""
        related = [template for template in self.templates if template[0] == self.values.family]
        self.values.family, template, fragile = self.rng.choice(related if related and self.rng.random() < 0.7 else self.templates)
        command = list(self.expand(template))
        while self.rng.random() < 0.15:
            command = self.spoil(command, fragile)
        return self.command() if differs_by_design(command) else command
