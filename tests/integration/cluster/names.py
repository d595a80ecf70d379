"""A name server for a test: answers from a file of lines `ADDRESS NAME`, read anew for each question.

    names.py FILE ADDRESS

IPv4 addresses only; whoever asks for anything else is told that there is none.
"""
import socket
import struct
import sys

TYPE_A = 1
TTL_SECONDS = 1


def question_of(packet):
    """The name that is asked for, the type, and where the question ends."""
    labels, at = [], 12
    while packet[at] != 0:
        labels.append(packet[at + 1 : at + 1 + packet[at]].decode("ascii").lower())
        at += 1 + packet[at]
    kind = struct.unpack_from("!H", packet, at + 1)[0]
    return ".".join(labels), kind, at + 5


def answer_to(packet, path):
    name, kind, end = question_of(packet)
    with open(path, encoding="ascii") as lines:
        places = {known: address for address, known in (line.split() for line in lines)}
    found = [places[name]] if kind == TYPE_A and name in places else []
    code = 0 if name in places else 3  # there is no such name
    header = packet[:2] + struct.pack("!HHHHH", 0x8580 | code, 1, len(found), 0, 0)
    records = b"".join(
        b"\xc0\x0c" + struct.pack("!HHIH", TYPE_A, 1, TTL_SECONDS, 4) + socket.inet_aton(address)
        for address in found
    )
    return header + packet[12:end] + records


def main():
    path, address = sys.argv[1:]
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as server:
        server.bind((address, 53))
        while True:
            packet, sender = server.recvfrom(4096)
            server.sendto(answer_to(packet, path), sender)


main()
