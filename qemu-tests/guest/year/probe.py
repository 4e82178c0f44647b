"""Opens connections until it is stopped, and prints `round N` after each round. An unexpected result prints `WRONG`.

usage: probe.py HOST/PORT/ok|denied...

Like nginx, it resolves each name only once.
"""

import itertools
import socket
import sys
import time


def result(address: tuple[str, int]) -> str:
    try:
        with socket.create_connection(address, timeout=120) as peer:
            peer.send(b"x")
            return "ok" if peer.recv(1) == b"x" else "closed"
    except OSError as error:
        return f"denied: {error}"


steps = [step.split("/") for step in sys.argv[1:]]
probes = [((socket.gethostbyname(host), int(port)), expected) for host, port, expected in steps]
for n in itertools.count():
    for address, expected in probes:
        if not (found := result(address)).startswith(expected):
            print("WRONG", time.ctime(), address, found, flush=True)
    print("round", n, flush=True)
    time.sleep(1)
