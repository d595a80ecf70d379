#!/usr/bin/env python3
"""So many clients that are connected and say nothing, on one replica of a running cluster: what they cost it, and whether
another client notices. They speak HTTP/2 just enough to stay: settings, and answers to the server's pings.

    crowd.py HOST:PORT PID [COUNT]      the replica's address and process; 50000 connections

Needs `ulimit -n` above the number, here and where the servers were started. Ends with a line in Markdown."""

import resource
import select
import socket
import struct
import sys
import time

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + b"\0\0\0\x04\0\0\0\0\0"
SETTINGS, PING, ACK = 4, 6, 1
IDLE_SECONDS = 30
PORTS = 20000  # of one address of ours


def memory_mib(pid):
    with open(f"/proc/{pid}/status", encoding="ascii") as file:
        return next(int(line.split()[1]) / 1024 for line in file if line.startswith("VmRSS"))


def cpu_seconds(pid):
    with open(f"/proc/{pid}/stat", encoding="ascii") as file:
        fields = file.read().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / 100


class Crowd:
    def __init__(self, host, port):
        self.server = (host, port)
        self.sockets = {}
        self.rest = {}  # the beginning of a frame
        self.poll = select.epoll()
        self.pings = self.lost = 0

    def add(self):
        connection = socket.socket()
        connection.bind((f"127.0.2.{1 + len(self.sockets) // PORTS}", 0))
        connection.connect(self.server)
        connection.sendall(PREFACE)
        connection.setblocking(False)
        self.sockets[connection.fileno()] = connection
        self.rest[connection.fileno()] = b""
        self.poll.register(connection, select.EPOLLIN | select.EPOLLRDHUP)

    def answer(self, file):
        data = self.rest[file] + self.sockets[file].recv(65536)
        while len(data) >= 9:
            size = int.from_bytes(data[:3], "big")
            kind, flags = data[3], data[4]
            if len(data) < 9 + size:
                break
            if kind in (SETTINGS, PING) and not flags & ACK:
                body = data[9 : 9 + size] if kind == PING else b""
                self.sockets[file].sendall(struct.pack(">I", len(body))[1:] + bytes([kind, ACK]) + bytes(4) + body)
                self.pings += kind == PING
            data = data[9 + size :]
        self.rest[file] = data

    def serve(self, seconds):
        end = time.monotonic() + seconds
        while (left := end - time.monotonic()) > 0:
            for file, event in self.poll.poll(left):
                if event & (select.EPOLLHUP | select.EPOLLRDHUP | select.EPOLLERR):
                    self.poll.unregister(file)
                    self.lost += 1
                    continue
                self.answer(file)


def main():
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    host, port = sys.argv[1].rsplit(":", 1)
    pid = int(sys.argv[2])
    count = int(sys.argv[3]) if len(sys.argv) > 3 else 50000
    resource.setrlimit(resource.RLIMIT_NOFILE, (count + 100, max(count + 100, resource.getrlimit(resource.RLIMIT_NOFILE)[1])))
    crowd = Crowd(host, int(port))
    before = memory_mib(pid)
    began = time.monotonic()
    while len(crowd.sockets) < count:
        for _ in range(min(200, count - len(crowd.sockets))):
            crowd.add()
        crowd.serve(0.01)
    took = time.monotonic() - began
    crowd.serve(IDLE_SECONDS)
    cpu = cpu_seconds(pid)
    crowd.serve(IDLE_SECONDS)
    cpu = cpu_seconds(pid) - cpu
    print("| connections | lost | connected in | MiB more | share of a core |\n|---:|---:|---:|---:|---:|")
    share = 100 * cpu / IDLE_SECONDS
    print(f"| {count} | {crowd.lost} | {took:.0f} s | {memory_mib(pid) - before:.0f} | {share:.0f} % |")


if __name__ == "__main__":
    main()
