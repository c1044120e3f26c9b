"""A segment far beyond the window, on a connection through a Service. Needs root.

stray_segment.py serve            accepts on port 82, sends such a segment on each connection, and then responds
stray_segment.py check HOST:PORT  fails unless that response arrives
"""

import contextlib
import socket
import struct
import sys
import time

# linux/tcp.h
TCP_REPAIR, TCP_REPAIR_QUEUE, TCP_QUEUE_SEQ = 19, 20, 21
RECEIVE_QUEUE, SEND_QUEUE = 1, 2
PSH_ACK = 0x18


def sequence_number(connection: socket.socket, queue: int) -> int:
    connection.setsockopt(socket.IPPROTO_TCP, TCP_REPAIR, 1)
    connection.setsockopt(socket.IPPROTO_TCP, TCP_REPAIR_QUEUE, queue)
    number = connection.getsockopt(socket.IPPROTO_TCP, TCP_QUEUE_SEQ)
    connection.setsockopt(socket.IPPROTO_TCP, TCP_REPAIR, -1)
    return number % 2**32


def send_stray(connection: socket.socket) -> None:
    (own, own_port), (peer, peer_port) = connection.getsockname(), connection.getpeername()
    numbers = (sequence_number(connection, SEND_QUEUE) + 2**28) % 2**32, sequence_number(connection, RECEIVE_QUEUE)
    start, end = struct.pack("!HHIIBBH", own_port, peer_port, *numbers, 0x50, PSH_ACK, 1000), b"\0\0boom"
    summed = socket.inet_aton(own) + socket.inet_aton(peer) + struct.pack("!HH", 6, 24) + start + end
    checksum = -int.from_bytes(summed, "big") % 0xFFFF
    with socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_TCP) as raw:
        raw.sendto(start + checksum.to_bytes(2, "big") + end, (peer, 0))


if sys.argv[1] == "serve":
    listener = socket.create_server(("", 82))
    while True:
        with listener.accept()[0] as accepted:
            send_stray(accepted)
            time.sleep(0.5)
            with contextlib.suppress(OSError):
                accepted.sendall(b"intact")
else:
    host, port = sys.argv[2].split(":")
    sys.exit(socket.create_connection((host, int(port)), timeout=3).recv(6) != b"intact")
