"""The tests of MIT's course 6.5840, lab 1, by their names, written anew."""
from __future__ import annotations

import json
import os
import re
import signal

from jobs import FILES, WORD, Jobs, main, wait_until


class Course(Jobs):
    def test_WordCount(self) -> None:
        files = self.write_input()
        for _ in range(3):
            self.worker()
        self.run_job("wc")
        self.assertEqual(self.output(), self.count_words(files))
        self.nothing_is_left()
        for process in self.started[:3]:  # they give back their tasks, and end
            process.send_signal(signal.SIGTERM)
            self.assertEqual(process.wait(timeout=20), 0)

    def test_Indexer(self) -> None:
        files = self.write_input()
        self.worker()
        self.worker()
        self.run_job("indexer", "--parts", "3")
        wanted: dict[str, set[str]] = {}
        for name, text in files.items():
            for word in WORD.findall(text):
                wanted.setdefault(word.decode(), set()).add(name)
        self.assertEqual(
            self.output(), {word: f"{len(names)} {','.join(sorted(names))}" for word, names in wanted.items()}
        )

    def test_MapParallelism(self) -> None:
        self.write_input()
        self.worker()
        self.worker()
        self.run_job(self.application("map_parallelism"), "--whole-files")
        self.assertEqual(self.output(), {"together": str(FILES)})

    def test_ReduceParallelism(self) -> None:
        self.write_input()
        self.worker()
        self.worker()
        self.run_job(self.application("reduce_parallelism"), "--whole-files")
        self.assertEqual(self.output(), {chr(letter): "together" for letter in range(ord("a"), ord("p") + 1)})

    def test_JobCount(self) -> None:
        """Each map runs once when nothing fails."""
        self.write_input()
        for _ in range(4):
            self.worker()
        self.run_job(self.application("job_count"), "--whole-files")
        self.assertEqual(self.output(), {"a": str(FILES)})

    def test_EarlyExit(self) -> None:
        """Nobody leaves, and nothing is there, before the last task is done."""
        self.write_input()
        workers = [self.worker() for _ in range(3)]
        run = self.start("run", self.application("early_exit"), "--whole-files", "--input", "in/*.txt", "--output", "out")
        wait_until(lambda: os.path.exists(self.path("files", "waits-0")), "the slow reduce has begun")

        def others_are_done() -> bool:
            [job] = json.loads(self.cluster.ctl("job", "status", "--json").stdout)
            return bool(job["reduce"]["done"] == job["reduce"]["tasks"] - 1)

        wait_until(others_are_done, "all others are done")
        self.assertEqual([process.poll() for process in [*workers, run]], [None] * 4)
        self.assertFalse(os.path.exists(self.path("out")))
        with open(self.path("files", "go-0"), "x", encoding="ascii"):
            pass
        out, errors = run.communicate(timeout=60)
        self.assertEqual(run.returncode, 0, out + errors)
        self.assertEqual(self.output(), {key: "done" for key in ["slow", *(f"in/{i}.txt" for i in range(FILES))]})
        self.assertEqual([process.poll() for process in workers], [None] * 3)

    def test_Crash(self) -> None:
        """User code that dies at random, while workers, the one who submitted the job and the group's leader are killed."""
        files = {name: re.sub(rb"[\x80-\xff]", b" ", text) for name, text in self.write_input().items()}
        for name, text in files.items():
            with open(self.path(name), "wb") as file:
                file.write(text)
        workers = [self.worker() for _ in range(3)]
        run = self.start("run", self.application("crash"), "--whole-files", "--attempts=1000", "--input=in/*.txt", "--output=out")

        def status() -> dict[str, object]:
            jobs = json.loads(self.cluster.ctl("job", "status", "--json").stdout or "[]")
            return dict(jobs[0]) if jobs else {}

        wait_until(lambda: status().get("state") == "map", "the job has begun")
        run.kill()
        workers.pop().kill()
        self.worker()
        leader = self.cluster.leader()
        self.cluster.kill(leader)
        wait_until(lambda: status().get("state") in ("reduce", "commit", "done"), "maps are done")
        workers.pop().kill()
        self.worker()
        self.cluster.start_replica(leader)
        wait_until(lambda: bool(status().get("ended")), "the job has ended", seconds=120)
        self.assertEqual(status()["state"], "done")
        self.assertEqual(self.output(), self.count_words(files))
        self.nothing_is_left()


if __name__ == "__main__":
    main()
