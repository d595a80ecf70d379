"""Scheduled backups."""
import contextlib
import datetime
import json
import os
import secrets
import shutil
import signal
import subprocess
import sys
import tarfile
import threading
import time
from http.server import ThreadingHTTPServer
from pathlib import Path

from fixture import NodesTest, main
from nodes import wait_for
from ordered import add, merge, move, ranges, split
from processes import freeze, is_alive
from test_ca import create_key

sys.path.append(str(Path(__file__).resolve().parents[1] / "backup"))
import s3_server

DAILY = ("--every=1d", "--keep-within=30d")
CREDENTIALS = {"AWS_ACCESS_KEY_ID": "test-key", "AWS_SECRET_ACCESS_KEY": "test-secret"}
DAY_S = 24 * 3600
FENCE = "999999999999-00000000.log"


def state(cluster):
    return json.loads(cluster.ctl("backup", "schedule", "show", "--json"))["backups"]


def await_state(cluster, condition, what):
    return wait_for(lambda: condition(found := state(cluster)) and found, what)


def await_point(cluster):
    """Waits until all writes so far are restorable."""
    now_ms = time.time() * 1000
    return await_state(cluster, lambda found: now_ms < found["restorable_at_ms"] < time.time() * 1000, "a new restorable point")


def until(time_ms):
    return f"--until={datetime.datetime.fromtimestamp(time_ms / 1000, datetime.UTC).isoformat(timespec='milliseconds')}"


def listing(cluster, *destination):
    return json.loads(cluster.ctl("backup", "ls", "--json", *destination))


class BackupsTest(NodesTest):
    def create_single(self, cluster):
        cluster.join = cluster[1].host
        cluster.create(1, "--shards=4", "--replicas=1")

    def serve_bucket(self, cluster, handler=s3_server.Handler):
        server = self.enterContext(ThreadingHTTPServer(("127.0.0.1", 0), handler))
        s3_server.FOLDER = str(cluster.work / "bucket")
        Path(s3_server.FOLDER).mkdir()
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.addCleanup(server.shutdown)
        cluster.environment = {name: value for name, value in cluster.environment.items() if not name.startswith("AWS_")}
        cluster.environment |= {"HOME": str(cluster.work), "no_proxy": "*"}
        return "s3://bucket/prod", f"--endpoint=http://127.0.0.1:{server.server_port}"


class Backups(BackupsTest):
    def assert_secret(self, cluster, secret):
        runner = cluster.at(state(cluster)["node"]).backup_runner_pid()
        files = [*cluster.work.glob("*.log"), *cluster.work.glob("*/node.json"), Path(f"/proc/{runner}/cmdline")]
        bundle = cluster.work / "bundle.tar.gz"
        cluster.ctl("support-bundle", str(bundle))
        with tarfile.open(bundle) as archive:
            texts = [archive.extractfile(item).read().decode() for item in archive]
        bundle.unlink()
        for text in (json.dumps(cluster.report()), *texts, *(path.read_text() for path in files)):
            self.assertFalse(secret in text.lower())

    def test_BackupsFailOver(self):
        with self.cluster() as cluster, self.cluster() as new:
            key = cluster.work / "key"
            key.write_text(secrets.token_hex(32))
            destination = (f"{cluster.work}/backup", f"--key-file={key}")
            cluster.create(3, "--shards=4")
            self.assertIsNone(state(cluster))
            cluster.ctl("backup", "schedule", *destination, *DAILY)
            first = cluster.at(await_state(cluster, lambda found: found["verified_at_ms"], "a verification")["node"])
            self.assertIn("newest restorable point: 20", cluster.ctl("status"))
            self.assert_secret(cluster, key.read_text())

            cluster.ctl("node", "drain", first.address)
            await_state(cluster, lambda found: found["node"] not in ("", first.address), "the drained node hands over")
            cluster.ctl("node", "activate", first.address)

            # A frozen runner keeps its locks and its open journal file.
            second = cluster.at(await_point(cluster)["node"])
            frozen = [second.backup_runner_pid(), second.process.pid]
            for pid in frozen:
                freeze(pid)
            (cluster.profile / "controllers").write_text(first.address)
            cluster.ctl("put", "step", "frozen")
            self.assertNotEqual(await_point(cluster)["node"], second.address)
            os.kill(frozen[0], signal.SIGCONT)
            wait_for(lambda: not is_alive(frozen[0]), "the former runner exits by itself")
            os.kill(frozen[1], signal.SIGCONT)
            (cluster.profile / "controllers").write_text(cluster.addresses)

            # One machine dies with both the runner and the controller leader.
            controllers = next(group for group in cluster.settle(3)["groups"] if group["id"] == 0)["replicas"]
            third = cluster.at(state(cluster)["node"])
            if cluster.holders(0)[0] is not third:
                cluster.ctl("transfer", "controllers", next(f"--to={item['id']}" for item in controllers if item["node"] == third.address))
            shown_ms = await_point(cluster)["restorable_at_ms"]
            await_point(cluster)
            third.kill()
            killed_ms = time.time() * 1000
            await_state(cluster, lambda found: shown_ms <= found["restorable_at_ms"] < killed_ms, "the new leader has the point")
            self.put_rows(cluster)
            last = await_point(cluster)
            self.assertEqual(last["error"], "")
            for number in (1, 2, 3):
                cluster[number].kill()

            cluster.ctl("backup", "verify", *destination)
            found = listing(cluster, *destination)
            self.assertEqual((len(found["backups"]), len(found["journal"])), (1, 1), "the journal has a gap")
            self.create_single(new)
            new.ctl("restore", *destination, until(last["restorable_at_ms"]))
            self.assert_rows(new, new[1].address)
            self.assertEqual(new.ctl("get", "step"), "frozen")
            self.assertNotIn("backup-runner", new.ctl("user", "list"))
            self.assert_fails(new.run("backup", "schedule", *destination, *DAILY), 1, "another cluster")

    def test_BackupsOfOrderedKeys(self):
        with self.cluster() as cluster, self.cluster() as new:
            destination = f"{cluster.work}/backup"
            cluster.create(3, "--shards=4")
            add(cluster, "row/")
            cluster.ctl("put", "row/8", "replaced later")
            cluster.ctl("backup", "schedule", destination, *DAILY)
            await_state(cluster, lambda found: found["verified_at_ms"], "a verification")
            split(cluster, "row/3")
            cluster.ctl("put", "row/7", "replaced later")
            merge(cluster, "row/3")
            split(cluster, "row/6")  # reuses the spare
            move(cluster, "row/6")
            self.put_rows(cluster)
            point_ms = await_point(cluster)["restorable_at_ms"]
            await_point(cluster)
            merge(cluster, "row/6")
            cluster.ctl("put", "row/7", "too late")
            self.assertEqual(await_point(cluster)["error"], "")
            for number in (1, 2, 3):
                cluster[number].kill()

            cluster.ctl("backup", "verify", destination)
            self.assertEqual(len(listing(cluster, destination)["journal"]), 1, "the journal has a gap")
            self.create_single(new)
            new.ctl("ordered", "pause")
            new.ctl("restore", destination, until(point_ms))
            self.assert_rows(new, new[1].address)
            self.assertEqual(ranges(new)[0].start, b"row/")

    def test_BackupsNeedSharedDirectory(self):
        with self.cluster() as cluster:
            destination = "/proc/self/cwd/mount/backup"  # differs between the machines
            mounts = {cluster[number]: cluster.work / f"root{number}" / "mount" for number in (1, 2, 3)}
            for machine, mount in mounts.items():
                mount.mkdir(parents=True)
                with contextlib.chdir(mount.parent):
                    machine.start()
            cluster.ctl("init", f"--join={cluster.join}", f"--token={cluster.token}", "--shards=4")
            cluster.settle(3)
            self.assert_fails(cluster.run("backup", "schedule", destination, *DAILY), 1, "not shared")

            first = cluster.at(await_point(cluster)["node"])
            shared = cluster.work / "shared"
            mounts[first].rename(shared)
            for machine in set(mounts) - {first}:
                mounts[machine].rmdir()
                mounts[machine].symlink_to(shared)
            await_state(cluster, lambda found: found["node"] not in ("", first.address), "a node with the mount takes over")
            self.assertIn(first.address, await_point(cluster)["error"])
            mounts[first].symlink_to(shared)
            await_state(cluster, lambda found: not found["error"], "all nodes have the mount")

            wait_for(lambda: shutil.rmtree(shared / "backup", ignore_errors=True) or not (shared / "backup").exists(), "its removal")
            await_state(cluster, lambda found: found["restorable_at_ms"] == 0 and "emptied" in found["error"], "the loss is noticed")
            cluster.ctl("backup", "schedule", destination, *DAILY)
            await_point(cluster)

    def test_BackupsLeaveWrongClock(self):
        with self.cluster() as cluster:
            destination = f"{cluster.work}/backup"
            for number in (1, 2, 3):
                cluster[number].set_faults()
            cluster.create(3, "--shards=4")
            cluster.ctl("backup", "schedule", destination, *DAILY)
            first = cluster.at(await_point(cluster)["node"])
            if cluster.holders(0)[0] is first:
                cluster.ctl("transfer", "controllers")
            first.set_faults(clock_offset_s=60 * DAY_S)
            await_state(cluster, lambda found: found["node"] not in ("", first.address), "another node takes over")
            await_point(cluster)
            (span,) = listing(cluster, destination)["journal"]
            self.assertLess(span["to_unix_ms"], time.time() * 1000)

    def test_BackupsRetention(self):
        with self.cluster() as cluster:
            destination = f"{cluster.work}/backup"

            def backups():
                return [item for item in listing(cluster, destination)["backups"] if item["complete"]]

            cluster[1].set_faults()
            self.create_single(cluster)
            self.put_rows(cluster, cluster[1].address)
            for mistake in (["relative", *DAILY], [destination], DAILY, [destination, "--every=1d", "--keep-within=30"], ["run"], [],
                            [destination, *DAILY, "--key-file=missing"], [destination, *DAILY, "--keep=3"]):
                self.assertEqual(cluster.run("backup", "schedule", *mistake).returncode, 2, mistake)
            cluster.ctl("backup", destination)

            oldest = backups()[0]
            cluster.ctl("backup", "schedule", destination, "--every=1s", "--keep-within=4s")
            wait_for(lambda: oldest not in backups(), "the oldest backup is pruned")
            cluster.ctl("restore", destination, "--dry-run", until(await_point(cluster)["restorable_at_ms"] - 3000))

            cluster.ctl("backup", "schedule", destination, *DAILY)
            await_point(cluster)
            kept = backups()
            cluster[1].set_faults(clock_offset_s=60 * DAY_S)
            cluster.ctl("backup", "schedule", destination, *DAILY)  # a new runner finds a backup overdue
            await_state(cluster, lambda found: found["verified_at_ms"] > (time.time() + DAY_S) * 1000, "a backup in the future")
            cluster[1].set_faults()
            await_point(cluster)
            point_ms = await_point(cluster)["restorable_at_ms"]
            self.assertTrue(any(span["from_unix_ms"] <= point_ms <= span["to_unix_ms"] < point_ms + DAY_S
                                for span in listing(cluster, destination)["journal"]))
            self.assertEqual(backups()[:len(kept)], kept)
            cluster.ctl("restore", destination, "--dry-run", until(point_ms))
            cluster.ctl("restore", destination, "--dry-run")

            Path(destination, backups()[-1]["directory"], "shard-00001.rows").write_text("corrupt")
            cluster.ctl("backup", "schedule", "off")
            wait_for(lambda: "backup-runner" not in cluster.ctl("user", "list"), "the runner loses its access")
            self.assertIsNone(state(cluster))
            cluster.run("backup", "schedule", destination, *DAILY)
            await_state(cluster, lambda found: "shard-00001.rows" in found["error"], "the corruption is reported")
            await_point(cluster)
            self.assertIsNone(backups()[-1]["parent"])
            cluster.ctl("restore", destination, "--dry-run")
            self.assertEqual(cluster[1].stop(), 0)

    def test_BackupsToBucket(self):
        with self.cluster() as cluster:
            destination = self.serve_bucket(cluster)
            audit, settings = cluster.work / "audit.log", cluster.work / "controller.conf"
            settings.write_text(f"audit-log = {audit}\n")
            cluster.common_flags.append(f"--controller-config={settings}")
            self.create_single(cluster)

            cluster.environment |= {"AWS_ACCESS_KEY_ID": "test-key", "AWS_SECRET_ACCESS_KEY": "wrong"}
            self.assert_fails(cluster.run("backup", "schedule", *destination, *DAILY), 1, "Signature")
            cluster.environment["AWS_SECRET_ACCESS_KEY"] = s3_server.KEYS["test-key"][0]
            self.assert_fails(cluster.run("backup", "schedule", *destination, *DAILY, "--node-credentials"), 1, "no credentials")
            cluster.ctl("backup", "schedule", *destination, *DAILY)
            await_state(cluster, lambda found: found["verified_at_ms"], "a verification")
            cluster.ctl("put", "key", "value")
            point_ms = await_point(cluster)["restorable_at_ms"]
            self.assertIn("schedule-backups", audit.read_text())
            self.assert_secret(cluster, "test-secret")
            cluster.ctl("delete", "key")
            cluster.ctl("restore", *destination, until(point_ms))
            self.assertEqual(cluster.ctl("get", "key"), "value")

    def test_BackupsFollowCa(self):
        with self.cluster() as cluster, self.cluster() as new:
            self.create_single(cluster)
            orphan, namesake = "shardkv-backup-runner-0123456789abcdef", "shardkv-backup-runner-prod"
            for user in (namesake, orphan):
                cluster.ctl("user", "add", user)
            wait_for(lambda: orphan not in cluster.ctl("user", "list"), "a user without a runner is deleted")

            destination = (f"{cluster.work}/backup", create_key(cluster))
            cluster.ctl("backup", "schedule", *destination, *DAILY)
            await_state(cluster, lambda found: found["verified_at_ms"], "a verification")
            cluster.ctl("cert", "rotate", "begin")
            wait_for(lambda: sum(item["complete"] for item in listing(cluster, *destination)["backups"]) >= 2, "a backup with both CAs")
            cluster.ctl("cert", "rotate", "finish")
            wait_for(lambda: sum(item["complete"] for item in listing(cluster, *destination)["backups"]) >= 3, "a backup with the new CA")
            await_point(cluster)
            for secret in ("private key", (cluster.work / "backup.key").read_text()):
                self.assert_secret(cluster, secret)
            cluster[1].kill()
            self.assertEqual([path for path in Path(destination[0]).rglob("*") if path.stat().st_mode & 0o077], [])
            self.create_single(new)
            self.assertEqual(json.loads(new.ctl("restore", *destination, "--json"))["ca"], "restored")
            self.assertEqual((new.profile / "ca.pem").read_text(), (cluster.profile / "ca.pem").read_text())
            self.assertIn(namesake, new.ctl("user", "list"))

    def test_BackupsBesideFollower(self):
        with self.cluster() as cluster:
            destination = self.serve_bucket(cluster)
            cluster.environment |= CREDENTIALS
            self.create_single(cluster)
            cluster.ctl("backup", "schedule", *destination, *DAILY)
            await_state(cluster, lambda found: found["restorable_at_ms"] > found["last_backup_at_ms"], "a journal file")
            with subprocess.Popen([f"{cluster.bin}/shardctl", "backup", *destination, "--follow"], env=cluster.environment) as follower:
                try:
                    wait_for(lambda: len(listing(cluster, *destination)["journal"]) == 2, "the follower has its own chain")
                finally:
                    follower.terminate()

            cluster.ctl("put", "key", "value")
            point_ms = await_point(cluster)["restorable_at_ms"]
            cluster.ctl("backup", "verify", *destination)
            cluster.ctl("backup", "schedule", "off")
            wait_for(lambda: "backup-runner" not in cluster.ctl("user", "list"), "the runner exits")
            for point in ("--until=latest", until(point_ms)):
                cluster.ctl("delete", "key")
                cluster.ctl("restore", *destination, point)
                self.assertEqual(cluster.ctl("get", "key"), "value")

    def test_BackupsKeepExistingObjects(self):
        paths = []

        class Handler(s3_server.Handler):
            def run(self, body):
                if "If-None-Match" in self.headers and self.path.endswith(".log"):
                    paths.append(Path(s3_server.path_of(self.path.removeprefix("/bucket/"))))
                    if len(paths) == 1:
                        raise s3_server.Refusal(501, "NotImplemented")
                    paths[-1].write_bytes(body if len(paths) == 2 else b"clone")  # 2: as after a lost reply
                return super().run(body)

        with self.cluster() as cluster:
            destination = self.serve_bucket(cluster, Handler)
            cluster.environment |= CREDENTIALS
            self.create_single(cluster)
            cluster.ctl("backup", "schedule", *destination, *DAILY)

            def write_and_get_error():
                cluster.ctl("put", "key", "value")
                return state(cluster)["error"]
            self.assertIn("another process", wait_for(write_and_get_error, "the runner meets the clone's file"))
            self.assertEqual([path.read_bytes() == b"clone" for path in paths], [False, False, True])

    def test_BackupsEndLongAncestry(self):
        """The shards reach their limit of 60 files in different backups, so no backup becomes full by itself."""
        with self.cluster() as cluster:
            destination = f"{cluster.work}/backup"
            self.create_single(cluster)
            cluster.ctl("backup", destination)
            first_s = time.time()
            shard = Path(destination, "shard-00001.rows")
            shard.rename(cluster.work / "shard")
            time.sleep(20)  # only the first backup is older than half of the retention period
            cluster.ctl("backup", destination)
            (cluster.work / "shard").rename(shard)
            for _ in range(61):
                cluster.ctl("backup", destination)
            cluster.ctl("backup", "schedule", destination, "--every=1s", f"--keep-within={2 * int(time.time() - first_s)}s")
            await_state(cluster, lambda found: found["verified_at_ms"] and len(listing(cluster, destination)["backups"]) > 64, "backups")
            complete = [item for item in listing(cluster, destination)["backups"] if item["complete"]]
            self.assertEqual([i for i, item in enumerate(complete) if item["parent"] is None][:2], [0, 63])


if __name__ == "__main__":
    main()
