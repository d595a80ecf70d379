"""Helpers for the tests of the gateway's connections and server commands."""
import contextlib
import re
import socket

from servers import read_metrics


def info(client, *sections):
    return dict(line.split(":", 1) for line in client("INFO", *sections).decode().splitlines() if ":" in line)


def client_list(client, *arguments):
    lines = client("CLIENT", "LIST", *arguments).decode().splitlines()
    return [dict(field.split("=", 1) for field in line.split()) for line in lines]


def metric(port, name):
    return float(re.search(rf"^{name} (.*)", read_metrics(f"127.0.0.1:{port}"), re.MULTILINE)[1])


def exchange(server, data, half_close=False):
    """Sends raw bytes, and returns all that arrives until the server closes the connection."""
    received = b""
    with server.client() as client, contextlib.suppress(ConnectionResetError):
        client.socket.sendall(data)
        if half_close:
            client.socket.shutdown(socket.SHUT_WR)
        while part := client.socket.recv(1 << 20):
            received += part
    return received
