"""A loopback TCP proxy that starts an outage exactly when a chosen request is in flight."""
import contextlib
import select
import socket
import socketserver
import threading


class Tripwire(socketserver.ThreadingTCPServer):
    """Once `marker` passes, it sets `tripped` and delays all traffic until the test sets `released`."""

    daemon_threads = True

    def __init__(self, target_port, marker):
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        self.address = f"127.0.0.1:{self.server_address[1]}"
        self.target_port, self.marker = target_port, marker
        self.tripped, self.released = threading.Event(), threading.Event()

    def __enter__(self):
        threading.Thread(target=self.serve_forever, daemon=True).start()
        return self

    def __exit__(self, *error):
        self.released.set()
        self.shutdown()
        self.server_close()

    def finish_request(self, client, _address):
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", self.target_port)) as server:
            recent = b""
            while data := (source := select.select([client, server], [], [])[0][0]).recv(1 << 16):
                if source is client:
                    recent = recent[-len(self.marker):] + data
                    if self.marker in recent:
                        self.tripped.set()
                if self.tripped.is_set():
                    self.released.wait()
                (server if source is client else client).sendall(data)
