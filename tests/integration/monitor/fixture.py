"""A cluster whose servers all serve metrics: one controller, a group of three, and a group of one."""
import re
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "support/python"))
from cluster import Cluster
from servers import Server, read_metrics
from waiting import wait_until

DEADLINE_S = 30


def until(what, condition):
    return wait_until(condition, what, DEADLINE_S, pause=0.02)


class MonitoredServer(Server):
    """It chooses the port of its metrics, and logs it."""

    def __init__(self, cluster, group, number):
        super().__init__(cluster, group, number)
        self.name, self.metrics = f"g{group}-{number}" if group else f"c{number}", "127.0.0.1:0"

    def logged(self, pattern):
        """The first match since the last start."""
        found = re.search(pattern, self.log())
        assert found or self.is_running(), f"{self} has exited with {self.process.returncode}: {self.log()[-2000:]}"
        return found

    def scrape(self, timeout=DEADLINE_S):
        port = until(f"{self} logs the port of its metrics", lambda: self.logged(r"metrics\.ready .* port=(\d+)"))[1]
        return read_metrics(f"127.0.0.1:{port}", timeout)


class MonitoredCluster(Cluster):
    """Entering it starts the servers, and joins no group."""

    server_class = MonitoredServer
    command_timeout_s = 2 * DEADLINE_S

    def __init__(self, bin_dir):
        super().__init__(bin_dir, groups=(3, 1), name="monitor")
        self.flags = [f"--config={self.work}/servers.conf"]
        self.named = {server.name: server for server in self.servers()}
        self.addresses = {server.name: server.address for server in self.servers()}

    def create(self):
        self.set_log_level("info")
        for server in self.servers():
            server.start()

    def __exit__(self, *error):
        complaints = [line for server in self.servers()  # of the sanitizers, when the programs were built with them
                      for line in re.findall(r".*(?:Sanitizer: |runtime error: ).*", server.log_path.read_text())]
        if error[0] or complaints:
            print(*(f"---- {server}\n{server.log()[-3000:]}" for server in self.servers()), sep="\n")
        super().__exit__()
        assert not complaints, complaints

    def set_log_level(self, level):
        """In the servers' file, which they read when they start and on SIGHUP."""
        Path(self.work, "servers.conf").write_text(f"log-level = {level}\n")

    def succeed(self, *arguments, text=""):
        done = self.run(*arguments, stdin=text)
        assert done.returncode == 0, done
        return done.stdout
