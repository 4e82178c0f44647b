"""Runs steps, and prints each with its result: ok, denied, or another error.

usage: client.py STEP...

  tcp/HOST/PORT, udp/HOST/PORT    exchanges a message over IPv4; tcp6 and udp6 use IPv6, and any the first address
  ask/NAME/SERVER                 sends a query to a server, and waits for its reply without reading it
  ask-tcp/NAME/SERVER             the same over TCP
  burst/PATTERN/PORT/COUNT        looks up and connects to COUNT names; {} in PATTERN stands for C-D of an address
  start/HOST/PORT                 starts to connect without blocking, and fails unless that is still in progress
  keep-starting/HOST/PORT         starts to connect again and again, and prints `started N`
  blocking/HOST/PORT              as tcp, with a blocking socket
  follow/FILE/SERVER              asks over one TCP connection for the name in /run/FILE, and reconnects after a reset
  hold/HOST/PORT                  prints `echo N` for each message on one connection, until that ends
"""

import contextlib
import errno
import itertools
import socket
import struct
import sys
import time
from pathlib import Path

socket.setdefaulttimeout(120)


def connect(kind: str, host: str, port: str) -> socket.socket:
    family = socket.AF_UNSPEC if kind == "any" else socket.AF_INET6 if kind.endswith("6") else socket.AF_INET
    style = socket.SOCK_DGRAM if kind.startswith("udp") else socket.SOCK_STREAM
    family, _, _, _, address = socket.getaddrinfo(host, int(port), family, style)[0]
    peer = socket.socket(family, style)
    peer.connect(address)
    return peer


def echo(peer: socket.socket) -> None:
    peer.send(b"x")
    if peer.recv(1) != b"x":
        raise ConnectionResetError


def query(name: str) -> bytes:
    labels = b"".join(bytes([len(label)]) + label.encode() for label in name.split("."))
    return struct.pack("!6H", 7, 0x100, 1, 0, 0, 0) + labels + b"\0\0\1\0\1"


def ask_on(server: socket.socket, name: str) -> None:
    message = query(name)
    server.sendall(struct.pack("!H", len(message)) + message)
    with server.makefile("rb") as reply:
        reply.read(*struct.unpack("!H", reply.read(2)))


def follow(file: Path, server: str) -> None:
    for n in itertools.count():
        with contextlib.suppress(ConnectionError), connect("tcp", server, "53") as stream:
            while True:
                name = file.read_text().strip()
                ask_on(stream, name)
                print("connection", n, name, flush=True)
                time.sleep(0.3)


def run(kind: str, host: str, place: str, count: str = "1") -> None:
    if kind == "ask":
        with connect("udp", place, "53") as server:
            server.send(query(host))
            server.recv(2048)
    elif kind == "ask-tcp":
        with connect("tcp", place, "53") as server:
            ask_on(server, host)
    elif kind == "follow":
        follow(Path("/run", host), place)
    elif kind == "start":
        with socket.socket() as peer:
            peer.setblocking(False)
            if (error := peer.connect_ex((host, int(place)))) != errno.EINPROGRESS:
                raise OSError(error, "not in progress")
    elif kind == "keep-starting":
        for n in itertools.count():
            with socket.socket() as peer:
                peer.setblocking(False)
                peer.connect_ex((host, int(place)))
                print("started", n, flush=True)
                time.sleep(0.05)
    elif kind == "blocking":
        with socket.socket() as peer:
            peer.setblocking(True)
            peer.connect((host, int(place)))
            echo(peer)
    elif kind == "burst":
        for n in range(int(count)):
            connect("tcp", host.format(f"{n // 250 + 20}-{n % 250 + 1}"), place).close()
    elif kind == "hold":
        peer = connect("tcp", host, place)
        for n in itertools.count():
            echo(peer)
            print("echo", n, flush=True)
            time.sleep(0.3)
    else:
        with connect(kind, host, place) as peer:
            echo(peer)


for step in sys.argv[1:]:
    try:
        run(*step.split("/"))
        print(step, "ok", flush=True)
    except PermissionError:
        print(step, "denied", flush=True)
    except OSError as error:
        print(step, repr(error), flush=True)
