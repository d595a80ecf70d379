"""A sorted load, exports and jobs on hashed and ordered keys."""
import unittest

import ordered
from backup_case import BackupCase


class BulkRows(BackupCase):
    def test_bulk_load_export_and_job(self):
        ordered.add(self.cluster, "o/")
        ordered.split(self.cluster, "o/2")
        ordered.move(self.cluster, "o/2")
        rows = [(f"{prefix}/{number}", "abc"[number % 3]) for prefix in "hop" for number in range(400)]
        self.assertEqual(self.load(rows, "--ingest=always")["ingested"], len(rows))
        for prefix in "", "o", "o/1":
            for flag in "--confirm=always", "--confirm=never", "--per-shard":
                self.assertEqual(self.export(flag, *(["--prefix", prefix] if prefix else [])), self.part(prefix), (prefix, flag))
        self.start("--slots=2", program="shardkv-worker")
        for prefix, output in ("", "o/all/"), ("o/1", "part/"):
            self.ctl("job", "run", "wc", f"--input=key:{prefix}", f"--output=key:{output}")
            self.check_word_count(prefix, output)


if __name__ == "__main__":
    unittest.main()
