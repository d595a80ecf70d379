"""`shardkv-etcd import` beside forgotten clients, and with a source that loses its data."""
import contextlib
import shutil
import signal
import threading
import unittest

from test_import import ALL, ImportCase, put_many


@contextlib.contextmanager
def repeating(action, interval_s):
    stop = threading.Event()

    def run():
        for count in range(1000):
            action(count)
            if stop.wait(interval_s):
                break
    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


class ForgottenClients(ImportCase):
    def test_a_slow_writer_is_named(self):
        self.start_source()
        with repeating(lambda count: self.source.Put(key=b"orders", value=b"%d" % count), 1.5):
            run = self.start_import(quiet=None)
            run.finish(1, "most recently to 'orders'")
        self.assertIn(f"shardctl etcd delete {self.name}", run.log())
        self.assert_closed()
        self.start_import().finish(0, "is open")
        self.assert_copied()


class LostHistory(ImportCase):
    def follow(self):
        self.follower = self.start_import("--follow")
        self.follower.wait_for_line("following")

    def save_source(self):
        self.server.kill()
        shutil.copytree(f"{self.server.work}/data", f"{self.server.work}/saved")
        self.restart_source()

    @contextlib.contextmanager
    def replaced_source(self, is_empty):
        """The import continues once the source has passed the copy's revision."""
        with self.follower.paused():
            self.server.kill()
            shutil.rmtree(f"{self.server.work}/data")
            if not is_empty:
                shutil.copytree(f"{self.server.work}/saved", f"{self.server.work}/data")
            self.restart_source()
            yield

    def assert_copy_is_kept(self, saved):
        self.follower.process.send_signal(signal.SIGUSR1)
        self.follower.finish(1, "emptied or restored")
        self.start_import("--source-lost").finish(0, "is open")
        self.assertEqual(self.target.Range(**ALL).kvs, saved.kvs)

    def test_a_restored_source_deletes_nothing(self):
        self.start_source()
        put_many(self.source, [b"old", b"busy"])
        self.save_source()
        self.source.Put(key=b"new")
        saved = self.source.Range(**ALL)
        self.follow()
        with self.replaced_source(is_empty=False):
            put_many(self.source, [b"busy"] * 3, step=1)
        self.assert_copy_is_kept(saved)

    def test_an_emptied_and_compacted_source_deletes_nothing(self):
        self.start_source()
        self.source.Put(key=b"old")
        saved = self.source.Range(**ALL)
        self.follow()
        with self.replaced_source(is_empty=True):
            self.source.Put(key=b"other")
            self.source.DeleteRange(key=b"other")
            self.source.Compact(revision=self.source.Put(key=b"other").header.revision)
        self.assert_copy_is_kept(saved)

    def test_other_values_at_the_same_revisions_are_found(self):
        self.start_source()
        self.source.Put(key=b"a", value=b"before")
        self.follow()
        with self.replaced_source(is_empty=True):
            self.source.Put(key=b"a", value=b"later!")
        self.follower.cut_over(1, "the copy of 'a' differs")


if __name__ == "__main__":
    unittest.main()
