"""A blocked log stops nothing, and a leader that stops applying is replaced."""
from __future__ import annotations

import contextlib
import json
import os
import socket

from fixture import BUILD, CONTROLLERS, HANG_S, ClusterTest, Server, main, wait_for


def fill(fd: int) -> None:
    os.set_blocking(fd, False)
    with contextlib.suppress(BlockingIOError):
        for _ in range(1 << 22):
            os.write(fd, b"\n")
    os.set_blocking(fd, True)


class BlockedLog(ClusterTest):
    def serve_and_stop(self, stderr: int | None, stalled: str = "") -> None:
        self.environment |= {"GRPC_VERBOSITY": "debug", "GRPC_TRACE": "handshaker"}
        flags = ("--log-level=debug", "--audit-log=-", "--audit-writes")
        servers = [self.start_group(group, 1, *flags, stderr=stderr, stalled=stalled)[0] for group in (CONTROLLERS, 1)]
        self.ctl("put", "key", "value")
        self.assertEqual(self.ctl("get", "key").strip(), b"value")
        processes = [server.process for server in servers]
        if stderr is not None:
            folder = self.directory / "worker"
            folder.mkdir()
            processes.append(self.cluster.spawn([BUILD / "bin/shardkv-worker", f"--dir={folder}"], stderr=stderr))
            wait_for(lambda: list(folder.iterdir()), "the worker's directory")
        for process in processes:
            process.terminate()
        self.assertEqual({process.wait(HANG_S) for process in processes}, {0})

    def serve_with_full(self, unread: int, stderr: int) -> None:
        self.addCleanup(os.close, unread)
        self.addCleanup(os.close, stderr)
        fill(stderr)
        self.serve_and_stop(stderr)

    def test_pipe(self) -> None:
        self.serve_with_full(*os.pipe())

    def test_socket(self) -> None:
        self.serve_with_full(*(end.detach() for end in socket.socketpair()))

    def test_terminal(self) -> None:
        self.serve_with_full(*os.openpty())

    def test_hung_file(self) -> None:
        self.serve_and_stop(None, stalled="log")

    def test_audit_overflow(self) -> None:
        """Every write is either recorded or counted in a gap record."""
        path = self.directory / "audit"
        os.mkfifo(path)
        reader = self.enterContext(open(os.open(path, os.O_RDONLY | os.O_NONBLOCK), "rb", buffering=0))
        self.start_group(CONTROLLERS, 1)
        [server] = self.start_group(1, 1, f"--audit-log={path}", "--audit-writes")
        count = 3000  # of 6 kB each, as the keys are escaped
        rows = self.directory / "rows"
        rows.write_text("".join(json.dumps({"key": "\1" * 1000 + str(i), "value": ""}) + "\n" for i in range(count)))
        self.ctl("load", str(rows))
        wait_for(lambda: "audit.dropping" in server.log(), "the report of the overflow")
        self.assertRegex(self.ctl("status"), b"^degraded: .*drops audit records")
        server.process.terminate()
        os.set_blocking(reader.fileno(), True)
        records = [json.loads(line) for line in reader.readall().splitlines()]
        self.assertEqual(records[-1]["event"], "dropped")
        written = sum(record["event"] == "write" for record in records)
        self.assertGreaterEqual(written + records[-1]["count"], count)  # a retry is recorded again

    def test_audit_write_error(self) -> None:
        path = self.directory / "audit"
        path.symlink_to("/dev/full")
        self.start_group(CONTROLLERS, 1)
        [server] = self.start_group(1, 1, f"--audit-log={path}", "--audit-writes")
        self.ctl("put", "delayed", "value")
        wait_for(lambda: "audit.not_written" in server.log(), "the report of the error")
        self.assertRegex(self.ctl("status"), b"^degraded: .*cannot write its audit log")
        path.unlink()
        wait_for(lambda: path.exists() and '"key":"delayed"' in path.read_text(), "the retry")


class StuckApply(ClusterTest):
    def check_failover(self, group: list[Server], part: str, *commands: list[str]) -> None:
        stuck = self.leader(group)
        stuck.stall_file(part).touch()
        for command in commands:
            self.ctl(*command)
        self.assertIsNot(self.leader(group), stuck)
        stuck.stall_file(part).unlink()
        self.await_healthy(group)

    def check_group(self, part: str, *flags: str) -> None:
        self.start_group(CONTROLLERS, 1)
        group = self.start_group(1, 3, *flags)
        large_put = ["put", "large", "x" * 20_000]  # small requests may not need the worker
        self.check_failover(group, part, ["append", "key", "x"], ["get", "key"], large_put, ["append", "key", "y"])
        self.assertEqual(self.ctl("get", "key").strip(), b"xy")

    def test_worker(self) -> None:
        self.check_group("worker")

    def test_rpc_thread(self) -> None:
        self.check_group("store")

    def test_one_of_many_rpc_threads(self) -> None:
        self.check_group("store", "--rpc-threads=4")

    def test_controllers(self) -> None:
        self.check_failover(self.start_group(CONTROLLERS, 3), "worker", ["query"])


if __name__ == "__main__":
    main()
