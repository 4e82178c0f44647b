"""An echo server and its clients, for pods. Messages fill whole packets at any MTU.

usage: traffic.py serve | try SECONDS HOST/PORT... | follow HOST/PORT

  try      prints `PROTOCOL HOST/PORT ok` or `... failed` for TCP and UDP, and waits at most SECONDS for each
  follow   sends datagrams on one socket, and prints the server's name whenever another one answers
"""

import contextlib
import socket
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

NAME = socket.gethostname().encode()


def echo(peer: socket.socket) -> None:
    with peer, contextlib.suppress(OSError):
        while data := peer.recv(65536):
            peer.sendall(data)


def answer(server: socket.socket) -> None:
    while True:
        with contextlib.suppress(OSError):
            data, sender = server.recvfrom(65536)
            server.sendto(NAME if data == b"who" else data, sender)


def serve() -> None:
    datagrams = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)
    datagrams.bind(("::", 5432))
    threading.Thread(target=answer, args=[datagrams]).start()
    listener = socket.create_server(("::", 5432), family=socket.AF_INET6, dualstack_ipv6=True)
    print("serving", flush=True)
    while True:
        threading.Thread(target=echo, args=[listener.accept()[0]]).start()


def connect(kind: socket.SocketKind, to: str) -> socket.socket:
    host, port = to.split("/")
    peer = socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, kind)
    peer.connect((host, int(port)))
    return peer


def attempt(step: tuple[str, str]) -> str:
    protocol, to = step
    kind, size = (socket.SOCK_STREAM, 20_000) if protocol == "tcp" else (socket.SOCK_DGRAM, 1200)
    try:
        with connect(kind, to) as peer:
            peer.sendall(bytes(size))
            while size > 0 and (data := peer.recv(65536)):
                size -= len(data)
    except OSError as error:
        return f"{protocol} {to} failed: {error}"
    return f"{protocol} {to} {'failed: closed' if size else 'ok'}"


def follow(to: str) -> None:
    socket.setdefaulttimeout(1)
    peer, last = connect(socket.SOCK_DGRAM, to), b""
    while True:
        with contextlib.suppress(OSError):
            peer.send(b"who")
            if (name := peer.recv(100)) != last:
                print("answered by", name.decode(), flush=True)
                last = name
        time.sleep(0.3)


if sys.argv[1] == "serve":
    serve()
elif sys.argv[1] == "follow":
    follow(sys.argv[2])
else:
    socket.setdefaulttimeout(int(sys.argv[2]))
    steps = [(protocol, to) for to in sys.argv[3:] for protocol in ("tcp", "udp")]
    with ThreadPoolExecutor(len(steps)) as pool:
        print(*pool.map(attempt, steps), sep="\n")
