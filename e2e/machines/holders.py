"""Usage: holders.py SECONDS ADDRESS...

Sends ARP requests for the addresses during that time. Prints for each address the machines that have claimed it, as in `n1+n3`.
"""
import socket
import struct
import sys
import time

ARP, OWN_MAC, OWN_ADDRESS = 0x0806, bytes.fromhex("0200000000fe"), socket.inet_aton("10.0.0.254")
holders = {socket.inet_aton(address): set() for address in sys.argv[2:]}
link = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(ARP))
link.bind(("lan", ARP))
link.settimeout(0.1)
end, next_round = time.monotonic() + float(sys.argv[1]), 0
while (now := time.monotonic()) < end:
    if now >= next_round:
        next_round = now + 0.25
        for address in holders:
            request = struct.pack("!HHBBH", 1, 0x0800, 6, 4, 1) + OWN_MAC + OWN_ADDRESS + bytes(6) + address
            link.sendto(request, ("lan", ARP, 0, 0, b"\xff" * 6))
    try:
        packet = link.recv(100)
    except TimeoutError:
        continue
    if packet[14:18] in holders:
        holders[packet[14:18]].add(f"n{packet[13]}")
print(*("+".join(sorted(machines)) or "none" for machines in holders.values()))
