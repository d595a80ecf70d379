"""How long MapReduce takes on this machine, beside what people do without it. The results must be the same.

    tests/bench/mapreduce.py BUILD_DIR [--megabytes 1000] [--rows 5000000] [--only text|rows]

Text: words counted, and an index of which files have them, by the applications in C and by programs that read and write lines;
beside them `tr | sort | uniq` with as many threads. Rows: words in the values of a cluster's rows, beside two programs that
scan and count, one in Python and one in C. Takes about three times the text on the disk.
"""
from __future__ import annotations

import argparse
import os
import random
import resource
import subprocess
import sys
import time

SOURCE = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
sys.path.insert(0, os.path.join(SOURCE, "tests", "support", "python"))

from cluster import Cluster  # noqa: E402  (found a moment ago)

MIB = 1024 * 1024
PIECE = 50 * MIB
VOCABULARY = 200_000
SETTLE_SECONDS = 120  # at most
PROGRAMS = os.path.join(SOURCE, "tests", "bench", "programs")

WORDS = "cat in/*.txt | tr -cs 'A-Za-z' '\\n' | sort --parallel=$(nproc) | uniq -c | awk '$2 != \"\" {print $2 \"\\t\" $1}' >words"
INDEX = """for file in in/*.txt; do
    tr -cs 'A-Za-z' '\\n' <$file | sort --parallel=$(nproc) -u | awk -v file=$file '$1 != "" {print $1 "\\t" file}'
done | sort --parallel=$(nproc) >index"""
CLIENT_IN_PYTHON = f'"{sys.executable}" {PROGRAMS}/count_rows.py rows/ >rows-python'
CLIENT_IN_C = '"$BIN/shardkv-count-rows" rows/ >rows'
JOB = '"$BIN/shardctl" job run {arguments} >/dev/null 2>errors || {{ code=$?; cat errors >&2; exit $code; }}'
# What an index says of a word, a line for each of its files.
PAIRS = "awk -F'\\t' '{sub(/^[0-9]+ /, \"\", $2); n = split($2, files, \",\"); for (i = 1; i <= n; i++) print $1 \"\\t\" files[i]}'"


def make_text(draw: random.Random) -> bytes:
    """Words as often as in a language: the nth by 1/n; lines of about twelve."""
    letters = "etaoinshrdlucmfwypvbgkqjxz"
    words = ["".join(draw.choices(letters, k=draw.randint(2, 10))) for _ in range(VOCABULARY)]
    weights = [1 / (i + 1) for i in range(VOCABULARY)]
    drawn = draw.choices(words, weights, k=PIECE // 6)
    return "\n".join(" ".join(drawn[i : i + 12]) for i in range(0, len(drawn), 12)).encode()[: PIECE - 1] + b"\n"


def cpu_of_ended() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def cpu_of(process: subprocess.Popen[bytes]) -> float:
    """With that of its processes that have ended."""
    with open(f"/proc/{process.pid}/stat", encoding="ascii") as stat:
        return sum(map(int, stat.read().rpartition(")")[2].split()[11:15])) / os.sysconf("SC_CLK_TCK")


class Bench:
    def __init__(self, cluster: Cluster, build: str) -> None:
        self.cluster = cluster
        self.environment = cluster.environment | {
            "LC_ALL": "C",
            "BIN": os.path.join(build, "bin"),
            "TMPDIR": cluster.work,
            "PYTHONPATH": os.path.join(SOURCE, "client", "python"),
            "SHARDKV_LIBRARY": os.path.join(build, "lib", "libshardkv.so.0"),
        }
        self.worker: subprocess.Popen[bytes] | None = None

    def used_cpu(self) -> float:
        """Of all but the servers."""
        return cpu_of_ended() + (cpu_of(self.worker) if self.worker is not None else 0)

    def servers_cpu(self) -> float:
        return sum(cpu_of(server.process) for server in self.cluster.servers())

    def settle(self) -> None:
        """What was loaded is still being sorted into the stores for a while."""
        for _ in range(SETTLE_SECONDS):
            used = self.servers_cpu()
            time.sleep(1)
            if self.servers_cpu() - used < 0.1:
                return

    def run(self, command: str) -> None:
        subprocess.run(["sh", "-c", command], env=self.environment, check=True, stdin=subprocess.DEVNULL)

    def measure(self, what: str, command: str, compared: float | None) -> float:
        cpu, servers, start = self.used_cpu(), self.servers_cpu(), time.monotonic()
        self.run(command)
        seconds = time.monotonic() - start
        times = f"{compared / seconds:5.1f}" if compared is not None else "     "
        spent = f"{self.used_cpu() - cpu:7.1f} | {self.servers_cpu() - servers:7.1f}"
        print(f"| {what:<44} | {seconds:7.1f} | {spent} | {times} |", flush=True)
        return seconds

    def job(self, what: str, arguments: str, compared: float, output: str, same_as: str, form: str = "cat") -> float:
        """`form`: makes lines of its output that can be compared. The worker is there before the job, as on any machine
        that has one: a job without rows has shown it. Tasks over rows wait for the servers half of the time, so that there
        are two for each processor."""
        slots = (os.cpu_count() or 1) * (2 if "key:" in arguments else 1)
        worker = [os.path.join(self.environment["BIN"], "shardkv-worker"), f"--slots={slots}", "--log-level=warn",
                  f"--writable={self.cluster.work}"]
        self.worker = subprocess.Popen(worker, env=self.environment, stdin=subprocess.DEVNULL)
        try:
            self.run(JOB.format(arguments="wc --input=key:none/ --output=none") + " && rm -r none")
            seconds = self.measure(what, JOB.format(arguments=f"{arguments} --output={output}"), compared)
        finally:
            self.worker.terminate()
            self.worker.wait()
            self.worker = None
        self.run(f"cat {output}/part-* | {form} | sort | cmp - {same_as} && rm -r {output}")
        return seconds

    def text(self, megabytes: int) -> None:
        os.mkdir("in")
        text = make_text(random.Random(1))
        for i in range(max(1, megabytes * MIB // PIECE)):
            with open(f"in/{i}.txt", "wb") as file:
                file.write(text if megabytes * MIB >= PIECE else text[: megabytes * MIB])
        of_files = "--input='in/*.txt'"
        piped = self.measure("words: tr, sort, uniq -c", WORDS, None)
        self.job("words: functions in C", f"wc {of_files}", piped, "out", "words")
        self.job("words: a shell script", f"{PROGRAMS}/words.sh --combine {of_files}", piped, "out", "words")
        piped = self.measure("index: tr, sort -u, sort", INDEX, None)
        self.job("index: functions in C", f"indexer {of_files}", piped, "out", "index", PAIRS)
        self.job("index: a shell script", f"{PROGRAMS}/index.sh --combine {of_files}", piped, "out", "index", PAIRS)

    def rows(self, count: int) -> None:
        draw = random.Random(2)
        words = ["".join(draw.choices("etaoinshr", k=6)) for _ in range(1000)]
        with open("load", "w", encoding="ascii") as file:
            for i in range(count):
                file.write(f'{{"key":"rows/{i:09}","value":"{words[i * 7919 % 1000]} {i}"}}\n')
        self.run('"$BIN/shardctl" load load >/dev/null 2>&1 && rm load')
        self.settle()
        python = self.measure(f"{count} rows: a client in Python", CLIENT_IN_PYTHON, None)
        client = self.measure(f"{count} rows: a client in C", CLIENT_IN_C, python)
        self.run("sort -o rows rows; sort rows-python | cmp - rows")
        job = self.job(f"{count} rows: a job, functions in C", "wc --input=key:rows/", python, "out", "rows")
        print(f"\nThe job is {python / job:.1f} times as fast as the client in Python, {client / job:.1f} times as that in C.")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("build")
    parser.add_argument("--megabytes", type=int, default=1000)
    parser.add_argument("--rows", type=int, default=5_000_000)
    parser.add_argument("--only", choices=("text", "rows"))
    given = parser.parse_args()
    build = os.path.abspath(given.build)
    with Cluster(os.path.join(build, "bin")) as cluster:
        os.chdir(cluster.work)
        bench = Bench(cluster, build)
        print("| what | seconds | CPU seconds | of the servers | times as fast |\n|---|---:|---:|---:|---:|")
        if given.only != "rows":
            bench.text(given.megabytes)
        if given.only != "text":
            bench.rows(given.rows)


if __name__ == "__main__":
    main()
