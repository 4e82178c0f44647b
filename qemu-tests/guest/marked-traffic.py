"""Sends a marker to an echo server over UDP and TCP until a file exists, and prints what came back.

usage: marked-traffic.py MARKER PORT STOP_FILE ADDRESS...
Errors on UDP are ignored, so it keeps sending while it is denied. A broken TCP connection ends it with an error.
"""

import os
import select
import socket
import sys
import time

PAUSE = 0.1
# How long the last datagrams may take to be answered.
GRACE = 3.0

marker, port, stop, addresses = sys.argv[1].encode(), int(sys.argv[2]), sys.argv[3], sys.argv[4:]
datagrams, streams = [], []
for address in addresses:
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    datagrams.append(socket.socket(family, socket.SOCK_DGRAM))
    datagrams[-1].connect((address, port))
    streams.append(socket.create_connection((address, port)))
print("connected", flush=True)

sent = answered = 0
owed = dict.fromkeys(streams, 0)
gap, last, due = 0.0, time.monotonic(), 0.0
while not os.path.exists(stop) or any(owed.values()) or (answered < sent and time.monotonic() < due + GRACE):
    if time.monotonic() >= due and not os.path.exists(stop):
        due = time.monotonic() + PAUSE
        for datagram in datagrams:
            sent += 1
            try:
                datagram.send(marker)
            except OSError:
                pass
        for stream in streams:
            if not owed[stream]:
                owed[stream] = stream.send(marker)
    for ready in select.select(datagrams + streams, [], [], PAUSE)[0]:
        if ready in owed:
            echo = ready.recv(4096)
            assert echo, "the server closed a connection"
            owed[ready] -= len(echo)
            continue
        try:
            ready.recv(4096)
        except OSError:
            continue
        answered += 1
        gap, last = max(gap, time.monotonic() - last), time.monotonic()
print(f"sent={sent} answered={answered} lost={sent - answered} longest_gap_ms={gap * 1000:.0f}")
