"""Stands in for systemd: writes what a server tells the socket to a file, a line each, until it is ended.

    listen.py SOCKET FILE
"""
import socket
import sys

listener = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
listener.bind(sys.argv[1])
with open(sys.argv[2], "w", buffering=1, encoding="utf-8") as heard:
    while True:
        heard.write(listener.recv(4096).decode() + "\n")
