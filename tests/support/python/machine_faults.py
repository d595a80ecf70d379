"""Gives the processes of one machine a wrong clock, slow syncs or a full disk: support/cluster/machine_faults.c."""
import struct
from pathlib import Path


class MachineFaults:
    def __init__(self, build: Path, path: Path) -> None:
        """Start the machine with `environment`."""
        self.path = path
        self.environment = {"LD_PRELOAD": f"{build}/tests/libmachine-faults.so", "MACHINE_FAULTS_FILE": str(path)}
        path.touch()
        self.set()

    def set(self, clock_offset_s: int = 0, sync_delay_ms: int = 0, free_bytes: int = 0) -> None:
        """Takes effect at once, and ends the faults that it does not name."""
        with self.path.open("r+b") as file:
            file.write(struct.pack("3q", clock_offset_s, sync_delay_ms, free_bytes))
