"""What the course does not have: rows of the cluster, programs, bad rows, slow and paused runners, cancelling."""
from __future__ import annotations

import base64
import json
import os
import shutil
import signal
import subprocess
import tempfile
import unittest
import unittest.mock
from collections import Counter

from jobs import FILES, SOURCE, Jobs, main, wait_until

# isort: split
from checks import keywords
from processes import freeze

ORDERS = 20000
CERTIFICATES = """
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=shardkv -keyout ca.key -out ca.pem
openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=a -keyout a.key -out a.csr
echo subjectAltName=IP:127.0.0.1 >a.ext
openssl x509 -req -in a.csr -CA ca.pem -CAkey ca.key -CAcreateserial -days 2 -extfile a.ext -out a.pem
"""
# Reads nothing for a while, and then finds the two rows that change.
SLOW = """#!/bin/sh
if [ "$1" = map ]; then
    sleep 2
    touch "$SHARDKV_TEST_DIR/slept"
    grep -v xxx
    exit 0
fi
exec cat
"""
# Its first two map tasks wait for each other, and so do reduce tasks for the file `go`.
GATE = """#!/bin/sh
cd "$SHARDKV_TEST_DIR"
touch "$1-$$"
if [ "$1" = map ]; then
    while [ "$(ls | grep -c map)" -lt 2 ]; do sleep 0.05; done
    exec tr '\\t' ' '
fi
while [ ! -e go ]; do sleep 0.05; done
exec tr -d '\\t'
"""
# Each line is a key, whatever it is.
SWAP = """#!/usr/bin/env python3
import json, sys
for line in sys.stdin:
    row = json.loads(line)
    if sys.argv[1] == "map":
        row = {name.replace("value", "key"): text for name, text in row.items() if name.startswith("value")} | {"value": ""}
    print(json.dumps(row))
"""
# Reads a line at a time, and says nothing before the last one.
THINKS = """#!/bin/sh
[ "$1" = reduce ] && exec cat
lines=0
while read -r line; do sleep 0.2; lines=$((lines + 1)); done
echo $lines
"""


class More(Jobs):
    def state(self) -> str:
        jobs = json.loads(self.cluster.ctl("job", "status", "--json").stdout or "[]")
        return str(jobs[0]["state"]) if jobs else ""

    def write_file(self, name: str, text: str) -> None:
        os.makedirs(os.path.dirname(self.path(name)), exist_ok=True)
        with open(self.path(name), "w", encoding="utf-8") as file:
            file.write(text)

    def test_RowsWhileShardsMove(self) -> None:
        wanted: Counter[str] = Counter()
        with open(self.path("orders"), "w", encoding="ascii") as file:
            for i in range(ORDERS):
                customer, amount = f"customer{i * 7919 % 1000}", i % 100
                wanted[customer] += amount
                file.write(json.dumps({"key": f"orders/{i}", "value": f"{customer},{amount}"}) + "\n")
        self.assertEqual(self.cluster.ctl("load", self.path("orders")).returncode, 0)
        self.cluster.ctl("put", "order", "not one of them")
        address = self.cluster.start_group(2)[0].address
        run = self.start("run", os.path.join(SOURCE, "mapreduce/apps/sums.py"), "--input=key:orders/", "--output=key:by-customer/")
        self.worker(2)
        wait_until(lambda: self.cluster.ctl("join", f"2={address}").returncode == 0, "group 2 has joined")
        leader = self.cluster.leader()
        self.cluster.kill(leader)
        out, errors = run.communicate(timeout=100)
        self.assertEqual(run.returncode, 0, out + errors)
        self.assertIn(f"input rows           {ORDERS}\n", out)
        exported = self.cluster.ctl("export", "--prefix", "by-customer/").stdout.splitlines()
        rows = {row["key"]: row["value"] for row in map(json.loads, exported)}
        self.assertEqual(rows, {f"by-customer/{customer}": str(total) for customer, total in wanted.items()})
        self.nothing_is_left()
        self.job("run", "wc", "--input=key:orders/", "--output=key:words/", "--work", self.cluster.work)
        self.assertEqual(self.cluster.ctl("get", "words/customer").stdout, str(ORDERS))
        errors = self.job("run", "wc", "--input=key:orders/", "--output=key:by-customer/", code=1)
        self.assertRegex(errors, keywords("already", "key:by-customer/"))
        self.cluster.ctl("put", "odd/1", "0:key,1").check_returncode()
        errors = self.job("run", os.path.join(SOURCE, "mapreduce/apps/sums.py"), "--input=key:odd/", "--output=key:redis:", code=1)
        self.assertIn("belong to the Redis gateway", errors)

    def test_RowsOfOneMoment(self) -> None:
        """The first and the last row of a shard change together, while a slow program reads; a shard is several tasks."""
        with open(self.path("rows"), "w", encoding="ascii") as file:
            for i in range(20000):
                file.write(json.dumps({"key": f"{{t}}{i:05}", "value": "x" * 300}) + "\n")
        self.assertEqual(self.cluster.ctl("load", self.path("rows")).returncode, 0)
        self.write_file("slow.sh", SLOW)
        os.chmod(self.path("slow.sh"), 0o755)
        self.worker(2)

        def write(number: int) -> None:
            written = self.cluster.ctl("txn", f"put {{t}}00000 {number}", f"put {{t}}19999 {number}")
            self.assertEqual(written.returncode, 0, written.stderr)

        write(0)
        for split, tasks in (("1GiB", 8), ("1MiB", 10)):
            output = f"out{split}"
            run = self.start("run", "./slow.sh", "--input=key:{t}", f"--output={output}", "--parts=1", f"--split-size={split}")
            number = 0
            while run.poll() is None:
                number += 1
                write(number)
            out, errors = run.communicate(timeout=60)
            self.assertEqual(run.returncode, 0, out + errors)
            self.assertIn("input rows           20000\n", out)
            with open(self.path(output, "part-00000"), encoding="ascii") as part:
                values = {line.split("\t")[1] for line in part}
            self.assertEqual(len(values), 1, values)
            [job] = [job for job in json.loads(self.cluster.ctl("job", "status", "--json").stdout) if job["id"] == self.last_job()]
            self.assertGreaterEqual(job["map"]["tasks"], tasks)
            os.remove(self.path("files", "slept"))

    def test_FewLargeRows(self) -> None:
        """A shard that is cut where there are fewer keys than places to cut."""
        with open(self.path("rows"), "w", encoding="ascii") as file:
            file.writelines(json.dumps({"key": f"{{t}}{i}", "value": "x" * 300000}) + "\n" for i in range(30))
        self.assertEqual(self.cluster.ctl("load", self.path("rows")).returncode, 0)
        self.worker()
        out = self.job("run", "wc", "--input=key:{t}", "--output=out", "--split-size=500KiB", seconds=40)
        self.assertIn("input rows           30\n", out)
        self.assertEqual(self.output(), {"x" * 300000: "30"})
        [job] = json.loads(self.cluster.ctl("job", "status", "--json").stdout)
        self.assertGreaterEqual(job["map"]["tasks"], self.shards + 3)

    def test_Programs(self) -> None:
        files = self.write_input(3000)
        self.worker(2)
        self.run_job(os.path.join(SOURCE, "tests/integration/mapreduce/lengths.py"), "--whole-files", "--format=json", "--parts=1")
        with open(self.path("out", "part-00000"), encoding="utf-8") as part:
            rows = [json.loads(line) for line in part]
        wanted = [{"key": name + "\n", "value": str(len(text.decode()))} for name, text in files.items()]
        self.assertEqual(rows, wanted)

        self.write_file("empty/1.txt", "")
        self.job("run", "wc", "--input=empty/1.txt", "--output=none", "--parts=2")
        self.assertEqual([os.path.getsize(self.path("none", f"part-0000{part}")) for part in (0, 1)], [0, 0])

        self.write_file("sort.sh", '#!/bin/sh\n[ "$1" = reduce ] && exec tr -d "\\t"\nexec cat\n')
        os.chmod(self.path("sort.sh"), 0o755)
        self.write_file("lines/1.txt", "b\na\n\nc")
        self.job("run", "./sort.sh", "--input=lines/1.txt", "--output=sorted", "--parts=1")
        with open(self.path("sorted", "part-00000"), encoding="ascii") as part:
            self.assertEqual(part.read(), "\na\nb\nc\n")

        self.write_file("fails.sh", "#!/bin/sh\necho I fail >&2\nexit 3\n")
        os.chmod(self.path("fails.sh"), 0o755)
        errors = self.job("run", "./fails.sh", "--input=in/*.txt", "--output=other", "--attempts=2", code=1)
        self.assertRegex(errors, keywords("failed", "2 times", "'program map'", "exit code 3"))
        failed = json.loads(self.cluster.ctl("job", "status", "--json").stdout)[-1]
        self.assertIn("I fail\n", self.job("logs", failed["id"]))
        self.assertFalse(os.path.exists(self.path("other")))

        self.write_file("leaves.sh", "#!/bin/sh\nexit 0\n")  # what is small fits into a pipe
        os.chmod(self.path("leaves.sh"), 0o755)
        for lines in (1, 300000):
            self.write_file("long/1.txt", "some line\n" * lines)
            errors = self.job("run", "./leaves.sh", "--input=long/1.txt", "--output=other", "--attempts=1", code=1)
            self.assertRegex(errors, keywords("before", "read", "input"))

    def test_RowsOfAnyBytes(self) -> None:
        lines = [b"", b'"\\', b"a\tb", "é".encode(), b"\x00\xff", b"long" * 3000]
        os.mkdir(self.path("in"))
        with open(self.path("in", "1.txt"), "wb") as file:
            file.write(b"\n".join(lines) + b"\n")
        self.write_file("swap.py", SWAP)
        os.chmod(self.path("swap.py"), 0o755)
        self.worker()
        self.run_job("./swap.py", "--format=json", "--parts=1")
        with open(self.path("out", "part-00000"), encoding="utf-8") as part:
            rows = [json.loads(line) for line in part]
        keys = [row["key"].encode() if "key" in row else base64.b64decode(row["key_base64"]) for row in rows]
        self.assertEqual(keys, sorted(lines))
        self.write_file("swap.py", SWAP.replace('"value": ""', '"value": "", "ttl_ms": 5'))
        errors = self.job("run", "./swap.py", "--input=in/*.txt", "--output=next", "--format=json", "--attempts=1", code=1)
        self.assertRegex(errors, keywords("unsupported member", '"ttl_ms"'))

    def test_SlowIsNotHung(self) -> None:
        """Each row takes less than the timeout, and all of them more; nothing is written meanwhile."""
        self.write_file("in/1.txt", "line\n" * 20)
        self.write_file("thinks.sh", THINKS)
        os.chmod(self.path("thinks.sh"), 0o755)
        self.worker()
        given = ("--hang-timeout=1s", "--attempts=1", "--parts=1")
        self.run_job("./thinks.sh", *given)
        self.assertEqual(self.output_text("out"), "20\t\n")
        with open(self.path("rows"), "w", encoding="ascii") as file:
            file.writelines(json.dumps({"key": f"{{t}}{i}", "value": "v"}) + "\n" for i in range(20))
        self.assertEqual(self.cluster.ctl("load", self.path("rows")).returncode, 0)
        self.job("run", self.application("patient"), "--input=key:{t}", "--output=next", *given)
        self.assertEqual(self.output_text("next"), "all\t\n")

    def output_text(self, folder: str) -> str:
        with open(self.path(folder, "part-00000"), encoding="utf-8") as part:
            return part.read()

    def test_WorkerWhereNothingRuns(self) -> None:
        """It fails at once, so it is always free for the next task; yet the others do the job."""
        self.write_file("slow.sh", "#!/usr/bin/env sh\nsleep 0.4\nexec cat\n")
        os.chmod(self.path("slow.sh"), 0o755)
        self.write_input(100)
        self.worker(PATH="/nonexistent")
        run = self.start("run", "./slow.sh", "--input=in/*.txt", "--output=out", "--parts=1", "--attempts=6")
        wait_until(lambda: "No such file" in self.logs(), "the first worker has tried")
        self.worker()
        out, errors = run.communicate(timeout=60)
        self.assertEqual(run.returncode, 0, out + errors)

    def logs(self) -> str:
        jobs = json.loads(self.cluster.ctl("job", "status", "--json").stdout or "[]")
        return self.job("logs", jobs[0]["id"]) if jobs else ""

    def test_BadRows(self) -> None:
        self.write_file("in/1.txt", "a\nb\ncrash\nc\n")
        self.write_file("in/2.txt", "d\ncrash\ne")
        self.worker(2)
        errors = self.run_job(self.application("bad_row"), code=1)
        self.assertRegex(errors, r"map task [01] .*4 times.*signal 6 .*row in/[12].txt  crash;")
        [failed] = json.loads(self.cluster.ctl("job", "status", "--json").stdout)
        self.assertRegex(self.job("logs", failed["id"]), "at row  in/[12].txt  crash\nabout to crash\n")
        out = self.run_job(self.application("bad_row"), "--skip-bad")
        self.assertEqual(self.output(), dict.fromkeys("abcde", ""))
        self.assertIn("skipped rows         2\n", out)
        self.assertIn("good lines           5\n", out)

        self.write_file("in/1.txt", "a\nhang\nb\n")
        self.write_file("in/2.txt", "c\n")
        out = self.job("run", self.application("bad_row"), "--skip-bad", "--hang-timeout=2s", "--input=in/*.txt", "--output=next")
        self.assertIn("skipped rows         1\n", out)
        self.assertIn("good lines           3\n", out)

    def test_BadRowsOfPrograms(self) -> None:
        """Which row it fails at, a program does not say; it reads ahead, and writes all at the end."""
        script = os.path.join(SOURCE, "tests/integration/mapreduce/fragile.py")
        lines = [f"line{i}" for i in range(200)]
        for at, line in ((3, "fail"), (70, "crash"), (150, "hang")):
            lines[at] = line
        self.write_file("in/1.txt", "\n".join(lines))
        self.worker()
        given = ("--hang-timeout=4s", "--parts=2", "--attempts=2")
        self.assertRegex(self.run_job(script, *given, code=1), keywords("exit code 3", "row fail;"))
        out = self.run_job(script, "--skip-bad", *given)
        rows = self.output()
        self.assertEqual(rows.keys(), {line for line in lines if line.startswith("line")} - {"line77"})
        self.assertIn("skipped rows         4\n", out)  # the last one fails in reduce
        logs = self.job("logs", self.last_job())
        for words in (keywords("skipped: fail:", "'program map'", "exit code 3"),
                      keywords("skipped: crash:", "'program map'", "signal 9"),
                      keywords("skipped: hang:", "'program map'", "neither"), "skipped: line77\t"):
            self.assertRegex(logs, words)

    def test_Combine(self) -> None:
        """A program counts words; reduce gets no more than one value of a word from each map task."""
        files = self.write_input(30000)
        self.worker(2)
        script = os.path.join(SOURCE, "tests/integration/mapreduce/words.py")
        self.run_job(script, "--combine")
        rows = {word: value.split() for word, value in self.output().items()}
        self.assertEqual({word: count for word, (count, _) in rows.items()}, self.count_words(files))
        self.assertLessEqual(max(int(values) for _, values in rows.values()), FILES)

    def test_WorkerDiesWithItsRuns(self) -> None:
        """Two workers have map tasks done, and reduce tasks have not begun when one of them is killed."""
        files = self.write_input(3000)
        self.write_file("gate.sh", GATE)
        os.chmod(self.path("gate.sh"), 0o755)
        first, second = self.worker(), self.worker()
        run = self.start("run", "./gate.sh", "--input=in/*.txt", "--output=out", "--parts=4", "--no-speculative")
        wait_until(lambda: sum(name.startswith("reduce") for name in os.listdir(self.path("files"))) == 2, "both wait in reduce")
        first.kill()
        with open(self.path("files", "go"), "x", encoding="ascii"):
            pass
        out, errors = run.communicate(timeout=100)
        self.assertEqual(run.returncode, 0, out + errors)
        lines: Counter[bytes] = Counter()
        for part in range(4):
            with open(self.path("out", f"part-{part:05}"), "rb") as file:
                lines.update(file.read().splitlines())
        self.assertEqual(lines, Counter(b"".join(text.replace(b"\t", b" ") + (b"" if text.endswith(b"\n") else b"\n") for text in files.values()).splitlines()))
        self.assertIsNone(second.poll())
        self.nothing_is_left()

    def test_LargerThanMemory(self) -> None:
        """A task emits 640 MiB, and may have a tenth of that; the application looks at its own process."""
        self.write_file("in/1.txt", "".join(f"{line}\n" for line in range(5)))
        self.worker()
        out = self.run_job(self.application("large"), "--memory=64MiB", "--parts=2")
        self.assertIn(f"values               {5 * 128 * 1024}\n", out)

    def test_SlowAndPausedRunners(self) -> None:
        """A runner that hangs gets company; a worker that is paused loses its task, and does no harm when it goes on."""
        self.write_input()
        self.worker()
        self.worker()
        self.run_job(self.application("slow_once"), "--whole-files")
        self.assertEqual(self.output(), {"files": str(FILES)})
        os.remove(self.path("files", "stuck-0"))

        run = self.start("run", self.application("slow_once"), "--whole-files", "--no-speculative", "--input=in/*.txt", "--output=next")
        wait_until(lambda: os.path.exists(self.path("files", "stuck-0")), "a runner is stuck")
        stuck = json.loads(self.cluster.ctl("get", "{mapreduce}todo/" + self.last_job() + "/map/00000000").stdout)
        process = int(stuck["runners"][0]["worker"].split(":")[1])
        [paused] = [worker for worker in self.started if worker.pid == process]
        freeze(paused)
        out, errors = run.communicate(timeout=60)
        self.assertEqual(run.returncode, 0, out + errors)
        before = sorted(os.listdir(self.path("next")))
        paused.send_signal(signal.SIGCONT)
        paused.send_signal(signal.SIGTERM)
        self.assertEqual(paused.wait(timeout=20), 0)
        self.assertEqual(sorted(os.listdir(self.path("next"))), before)
        self.nothing_is_left()

    def last_job(self) -> str:
        return str(json.loads(self.cluster.ctl("job", "status", "--json").stdout)[-1]["id"])

    def test_Cancel(self) -> None:
        self.write_input()
        self.worker()
        run = self.start("run", self.application("early_exit"), "--whole-files", "--input=in/*.txt", "--output=out")
        wait_until(lambda: os.path.exists(self.path("files", "waits-0")), "the slow reduce has begun")
        self.assertIn("is still running", self.job("forget", self.last_job(), code=1))
        self.job("cancel", self.last_job())
        _, errors = run.communicate(timeout=20)
        self.assertEqual(run.returncode, 1)
        self.assertIn("has been canceled", errors)
        self.nothing_is_left()
        self.assertFalse(os.path.exists(self.path("out")))
        self.job("cancel", self.last_job(), code=4)
        self.job("forget", self.last_job())
        self.assertEqual(self.cluster.ctl("ls", "{mapreduce").stdout, "")
        self.run_job("wc")  # the worker is free again

    def test_TwoJobsOnePlace(self) -> None:
        """The second one is refused while the first has not ended, and leaves nothing."""
        self.write_file("in/1.txt", "a\n")
        for place, same, other in (("key:out/", ("key:out/", "key:out/more/", "key:o"), "key:next/"), ("out", ("out", "./out/"), "next")):
            first = self.job("run", "wc", "--no-wait", "--input=in/*.txt", f"--output={place}").strip()
            for output in same:
                errors = self.job("run", "wc", "--input=in/*.txt", f"--output={output}", code=1)
                self.assertRegex(errors, keywords(f"job {first}", "writes", "same"))
            self.job("run", "wc", "--no-wait", "--input=in/*.txt", f"--output={other}")
            self.job("cancel", first)
            self.job("run", "wc", "--no-wait", "--input=in/*.txt", f"--output={place}")
        self.assertEqual(len(json.loads(self.cluster.ctl("job", "status", "--json").stdout)), 6)

    def test_Refusals(self) -> None:
        self.write_file("in/1.txt", "a\n")
        self.write_file("taken/file", "a\n")
        given = ("--input=in/*.txt", "--output=out")
        for code, words, arguments in (
            (2, keywords("needs", "--input", "--output"), ("run", "wc", "--input=in/*.txt")),
            (2, keywords("no file", "matches"), ("run", "wc", "--input=in/*.text", "--output=out")),
            (2, "not a regular file", ("run", "wc", "--input=in", "--output=out")),
            (2, keywords("application", "'count'"), ("run", "count", *given)),
            (2, keywords("cannot read ./count"), ("run", "./count", *given)),
            (1, "already exists", ("run", "wc", "--input=in/*.txt", "--output=taken")),
            (2, "No such file", ("run", "wc", "--input=in/*.txt", "--output=none/out")),
            (2, "tsv or json", ("run", "wc", "--format=xml", *given)),
            (2, keywords("prefix", "your own"), ("run", "wc", "--input=in/*.txt", "--output=key:")),
            (2, "belong to the Redis gateway", ("run", "wc", "--input=in/*.txt", "--output=key:redis:0:")),
            (2, "--combine applies only to executables", ("run", "wc", "--combine", *given)),
            (2, "usage: shardctl job", ("start",)),
            (2, "usage: shardctl job", ("logs",)),
            (4, "no job x", ("status", "x")),
            (4, "no job x", ("logs", "x")),
            (4, "no running job x", ("cancel", "x")),
            (4, "no job x", ("forget", "x")),
        ):
            with self.subTest(arguments):
                self.assertRegex(self.job(*arguments, code=code), words)
        errors = self.job("run", "wc", "--input=in/*.txt", "--output=/proc/out", code=1)  # found out halfway
        self.assertIn("cannot create /proc/.out.", errors)
        self.assertEqual(sorted(os.listdir(self.path("taken"))), ["file"])
        self.assertEqual(self.cluster.ctl("ls", "{mapreduce}").stdout, "")


class ManyShards(Jobs):
    shards = 96

    def test_ShardsShareTasks(self) -> None:
        """Three shards are one map task, also when some of them have moved before it begins."""
        rows = 3000
        with open(self.path("rows"), "w", encoding="ascii") as file:
            file.writelines(json.dumps({"key": f"rows/{i}", "value": f"w{'x' * (i % 7)}"}) + "\n" for i in range(rows))
        self.assertEqual(self.cluster.ctl("load", self.path("rows")).returncode, 0)
        wanted = {f"w{'x' * i}": str(len(range(i, rows, 7))) for i in range(7)}
        address = self.cluster.start_group(2)[0].address
        run = self.start("run", "wc", "--input=key:rows/", "--output=out")
        wait_until(lambda: "map" in self.cluster.ctl("job", "status").stdout, "the job has been submitted")
        wait_until(lambda: self.cluster.ctl("join", f"2={address}", "--wait").returncode == 0, "half of the shards have moved")
        self.worker(2)
        out, errors = run.communicate(timeout=100)
        self.assertEqual(run.returncode, 0, out + errors)
        self.assertIn(f"input rows           {rows}\n", out)
        self.assertEqual(self.output(), wanted)
        self.job("run", "wc", "--input=key:rows/", "--output=next", "--split-size=1000")
        jobs = json.loads(self.cluster.ctl("job", "status", "--json").stdout)
        self.assertEqual(jobs[0]["map"]["tasks"], self.shards // 3)
        self.assertGreater(jobs[1]["map"]["tasks"], self.shards // 3)


@unittest.skipUnless(shutil.which("openssl"), "openssl is not installed")
class Encrypted(Jobs):
    """As docs/operations/tls.md has it; all show the same certificate."""

    def setUp(self) -> None:
        folder = self.enterContext(tempfile.TemporaryDirectory())
        subprocess.run(["sh", "-ec", CERTIFICATES], cwd=folder, check=True, capture_output=True, timeout=60)
        files = {name: os.path.join(folder, file) for name, file in (("CA", "ca.pem"), ("CERT", "a.pem"), ("KEY", "a.key"))}
        self.enterContext(unittest.mock.patch.dict(os.environ, {f"SHARDKV_TLS_{name}": file for name, file in files.items()}))
        super().setUp()

    def test_FetchWithCertificates(self) -> None:
        """Both workers have map tasks, so each reduce task fetches from the other one."""
        self.write_input()
        self.worker()
        self.worker()
        self.run_job(self.application("map_parallelism"), "--whole-files")
        self.assertEqual(self.output(), {"together": str(FILES)})


if __name__ == "__main__":
    main()
