"""Reads an interface's frames until standard input closes, then prints that input and the kinds of traffic seen."""
import select
import socket
import sys

ETH_P_ALL = 3
frames = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0)
frames.bind((sys.argv[1], ETH_P_ALL))
seen = set()
while frames in select.select([frames, sys.stdin], [], [])[0]:
    frame = frames.recv(65536)
    if b"User-Agent: Wget" in frame:
        seen.add("readable")
    # UDP to port 51820, with WireGuard's message type for data.
    if frame[23:24] == b"\x11" and frame[36:38] == (51820).to_bytes(2, "big") and frame[42:43] == b"\x04":
        seen.add("wireguard")
print(sys.stdin.read(), *sorted(seen))
