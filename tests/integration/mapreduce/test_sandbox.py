"""Which files and services of the worker's machine a job can use, here without TLS: docs/operations/security.md."""
from __future__ import annotations

import os
import socket
import subprocess
from pathlib import Path

from jobs import BIN, Jobs, main

FS_IOC_SETFLAGS = 0x40086602


class Sandbox(Jobs):
    shards = 2

    def program(self, body: str) -> str:
        path = Path(self.dir, "program.sh")
        path.write_text(f'#!/bin/sh\n[ "$1" = map ] && exec cat\ncat >/dev/null\n{{\n{body}\n}} 2>/dev/null | tr "\\0" "\\n"\n')
        path.chmod(0o755)
        return str(path)

    def test_OnlyListedPaths(self) -> None:
        readable, writable, apart, private = (Path(self.path(name)) for name in ("readable", "writable", "apart", "writable-not"))
        for directory in (readable, writable, apart, private):
            directory.mkdir()
        secret, book = private / "secret", readable / "book"
        secret.write_text("topsecret\n")
        book.write_text("public\n")
        (readable / "link").symlink_to(secret)
        (writable / "way-out").symlink_to(private)
        (apart / "other-output").write_text("topsecret\n")
        search_path = f"{private}:{os.environ['PATH']}"
        before = secret.stat()
        with secret.open() as inherited:
            worker = subprocess.Popen(
                ["setpriv", "--pdeathsig=KILL", f"{BIN}/shardkv-worker", f"--readable={readable}", f"--writable={writable},{apart}",
                 f"--hide={apart}", "--env=PASSED_*"], env=self.environment | {"PASSED_ON": "passed-on", "CLOUD_KEY": "topsecret", "PATH": search_path},
                stdin=inherited, pass_fds=[inherited.fileno()], stderr=subprocess.DEVNULL, text=True)
            self.started.append(worker)
            fd = inherited.fileno()
        once = ("--attempts=1", "--parts=1")

        for number, path in enumerate((secret, readable / "link", f"{readable}/../{private.name}/secret", "/etc/passwd")):
            self.assertIn("--readable", self.job("run", "wc", f"--input={path}", f"--output=key:{number}/", *once, code=1))
        for output in (private / "out", writable / "way-out" / "out", f"{writable}/../{private.name}/out", readable / "out"):
            self.assertIn("--writable", self.job("run", "wc", f"--input={book}", f"--output={output}", *once, code=1))
        self.assertIn("--writable", self.job("run", "wc", f"--input={book}", "--output=key:w/", f"--work={private}", *once, code=1))

        program = self.program(f"""
            env; cat {book} {apart}/other-output {secret} {readable}/link {writable}/way-out/secret /proc/self/root{secret} /proc/{worker.pid}/fd/{fd}
            cat /proc/{worker.pid}/environ /proc/{worker.pid}/cmdline /proc/$PPID/environ; ls {private}
            ln {secret} hard; mv {secret} moved; cat hard moved; chmod 777 {secret}; touch -c {secret}; truncate -s 0 {secret}
            echo new >{private}/new; echo new >{readable}/new; echo new >{writable}/new
            name=$(mktemp -p /tmp) && rm "$name" && echo shared-tmp
            touch own && echo scratch-works >"$HOME/own" && cat "$TMPDIR/own"; python3 -c 'print("python-works")'""")
        self.job("run", program, f"--input={book}", f"--output={apart}/out", *once)
        seen = (apart / "out" / "part-00000").read_text()
        allowed = ["public", "passed-on", "scratch-works", "python-works"]
        forbidden = ["secret", private.name, "--readable", "shared-tmp"]
        self.assertEqual([text for text in allowed + forbidden if text in seen], allowed)
        self.assertEqual((secret.stat().st_mode, secret.stat().st_ctime_ns), (before.st_mode, before.st_ctime_ns))
        self.assertEqual([sorted(os.listdir(private)), sorted(os.listdir(readable))], [["secret"], ["book", "link"]])
        self.assertTrue((writable / "new").exists())

    def test_NoChangesOfMetadata(self) -> None:
        readable, unlisted = Path(self.dir, "readable"), Path(self.dir, "unlisted")
        for path in (readable, unlisted):
            path.write_text("line\n")
            path.chmod(0o600)
        program = self.program(f"""python3 - <<'END'
import contextlib, fcntl, os
for path, flags in ("{readable}", os.O_RDONLY), ("{readable}", os.O_ACCMODE), ("{unlisted}", os.O_ACCMODE):
    with contextlib.suppress(PermissionError):
        fd = os.open(path, flags)
        print("opened")
        for change in (lambda: os.fchmod(fd, 0o644), lambda: os.fchown(fd, -1, os.getgid()), lambda: os.utime(fd, (0, 0)),
                       lambda: os.setxattr(fd, "user.job", b""), lambda: fcntl.ioctl(fd, {FS_IOC_SETFLAGS}, bytes(8))):
            with contextlib.suppress(PermissionError):
                change()
                print("changed")
print("finished")
END""")
        before = [path.stat().st_ctime_ns for path in (readable, unlisted)]
        self.started.append(subprocess.Popen(["setpriv", "--pdeathsig=KILL", f"{BIN}/shardkv-worker", f"--readable={readable}"],
                                             env=self.environment, stderr=subprocess.DEVNULL, text=True))
        self.job("run", program, f"--input={readable}", "--output=key:seen/", "--parts=1")
        self.assertEqual(self.cluster.ctl("ls", "seen/").stdout.split(), ["seen/finished", "seen/opened"])
        self.assertEqual([path.stat().st_ctime_ns for path in (readable, unlisted)], before)

    def test_NetworkOnlyIfAllowed(self) -> None:
        port = self.enterContext(socket.create_server(("127.0.0.1", 0))).getsockname()[1]
        program = self.program("\n".join(
            f"""python3 -c 'from socket import *; {code}; print("{name}")'""" for name, code in (
                ("tcp", f'create_connection(("127.0.0.1", {port}))'), ("udp", "socket(type=SOCK_DGRAM)"),
                ("unix", "socket(AF_UNIX)"), ("started", "pass"))))
        Path(self.dir, "in").write_text("line\n")
        for number, (flags, expected) in enumerate((([], ["started"]), (["--network"], ["tcp", "udp", "started"]))):
            with subprocess.Popen(["setpriv", "--pdeathsig=KILL", f"{BIN}/shardkv-worker", f"--writable={self.dir}", *flags],
                                  env=self.environment, stderr=subprocess.DEVNULL) as worker:
                try:
                    self.job("run", program, f"--input={self.dir}/in", f"--output={self.dir}/out{number}", "--parts=1")
                finally:
                    worker.terminate()
            self.assertEqual(Path(self.dir, f"out{number}", "part-00000").read_text().split(), expected)


if __name__ == "__main__":
    main()
