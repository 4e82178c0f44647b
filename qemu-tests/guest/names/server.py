"""A name server whose names say what it answers, and echo servers for the addresses in those answers.

usage: server.py ADDRESS [PORT...]

The first label of a name is KIND-A-B-C-D, and its address is A.B.C.D, or 2001:db8:5::C:D for AAAA. `exact` has the address
that the file /run/exact holds. KINDS lists the replies.
"""

import selectors
import socket
import struct
import sys
from collections.abc import Callable
from ipaddress import IPv4Address, IPv6Address
from pathlib import Path

A, CNAME, AAAA, SRV = 1, 5, 28, 33
QUESTION = b"\xc0\x0c"
SUCCESS, NXDOMAIN, TRUNCATED = 0x8180, 0x8183, 0x8380
IP_PKTINFO = 8


def name(text: str) -> bytes:
    return b"".join(bytes([len(label)]) + label.encode() for label in text.split(".")) + b"\0"


def record(owner: bytes, kind: int, data: bytes, ttl: int = 1) -> bytes:
    return owner + struct.pack("!HHIH", kind, 1, ttl, len(data)) + data


class Query:
    def __init__(self, message: bytes, over_tcp: bool) -> None:
        end = message.index(b"\0", 12) + 1
        self.id, self.question, self.over_tcp = message[:2], message[12 : end + 4], over_tcp
        (self.type,) = struct.unpack("!H", message[end : end + 2])
        label = message[13 : 13 + message[12]].decode().lower()
        self.kind, _, address = label.partition("-")
        self.address = IPv4Address(address.replace("-", ".") or Path("/run/exact").read_text().strip())

    def address_of(self, owner: bytes, offset: int = 0) -> bytes:
        address = self.address + offset
        if self.type != AAAA:
            return record(owner, A, address.packed)
        return record(owner, AAAA, IPv6Address("2001:db8:5::{}:{}".format(*address.packed[2:])).packed)

    def reply(self, answers: list[bytes], flags: int = SUCCESS, additional: bytes = b"") -> bytes:
        counts = struct.pack("!5H", flags, 1, len(answers), 0, bool(additional))
        return self.id + counts + self.question + b"".join(answers) + additional


def aliased(query: Query) -> bytes:
    first, second = name("edge.cdn.example.org"), name("origin.cdn.example.org")
    return query.reply([record(QUESTION, CNAME, first), record(first, CNAME, second), query.address_of(second)])


def many(query: Query, count: int) -> bytes:
    if not query.over_tcp:
        return query.reply([], TRUNCATED)
    return query.reply([query.address_of(QUESTION, n) for n in range(count if query.type == A else 0)])


def service(query: Query, owner: str) -> bytes:
    target = record(QUESTION, SRV, struct.pack("!3H", 1, 1, 80) + name("backend.example.org"))
    return query.reply([target], additional=query.address_of(name(owner)))


def looping(query: Query) -> bytes:
    other = name("loop.example.org")
    return query.reply([record(QUESTION, CNAME, other), record(other, CNAME, QUESTION), query.address_of(other)])


def for_another_question(query: Query) -> bytes:
    allowed = name("victim.allowed.example.com")
    return query.reply([record(QUESTION, CNAME, allowed), query.address_of(allowed)])


KINDS: dict[str, Callable[[Query], bytes]] = {
    "plain": lambda query: query.reply([query.address_of(QUESTION)]),
    "exact": lambda query: query.reply([query.address_of(QUESTION)]),
    "alias": aliased,
    "many": lambda query: many(query, 200),
    "flood": lambda query: many(query, 4000),
    "service": lambda query: service(query, "backend.example.org"),
    # None of these may open its address.
    "failed": lambda query: query.reply([query.address_of(QUESTION)], NXDOMAIN),
    "request": lambda query: query.reply([query.address_of(QUESTION)], 0x0100),
    "unrelated": lambda query: query.reply([query.address_of(name("victim.allowed.example.com"))]),
    "additional": lambda query: query.reply([], additional=query.address_of(QUESTION)),
    "cut": lambda query: query.reply([query.address_of(QUESTION)] * 2)[:-3],
    "pointer": lambda query: query.reply([query.address_of(struct.pack("!H", 0xC00C + len(query.question)))]),
    "looping": looping,
    "glue": lambda query: service(query, "other.example.org"),
    "target": for_another_question,
}


def answer(message: bytes, over_tcp: bool) -> bytes:
    try:
        query = Query(message, over_tcp)
        return KINDS[query.kind](query)
    except (KeyError, OSError, ValueError):
        return message[:2] + struct.pack("!H", NXDOMAIN) + message[4:]


def on_datagram(server: socket.socket) -> None:
    data, control, _, client = server.recvmsg(2048, 128)
    reply = answer(data, False) if server.getsockname()[1] == 53 else data
    # The reply comes from the address that the request was sent to.
    server.sendmsg([reply], control, 0, client)


def on_client(server: socket.socket) -> None:
    selector.register(server.accept()[0], selectors.EVENT_READ, on_data)


def on_data(stream: socket.socket) -> None:
    try:
        is_query = stream.getsockname()[1] == 53
        data = stream.recv(2 if is_query else 2048)
        if data and is_query:
            reply = answer(stream.recv(int.from_bytes(data), socket.MSG_WAITALL), True)
            data = len(reply).to_bytes(2) + reply
        stream.sendall(data)
    except OSError:
        data = b""
    if not data:
        selector.unregister(stream)
        stream.close()


selector = selectors.DefaultSelector()
echoes = [(address, int(port)) for port in sys.argv[2:] for address in ("0.0.0.0", "::")]
for place in [(sys.argv[1], 53), *echoes]:
    family = socket.AF_INET6 if ":" in place[0] else socket.AF_INET
    selector.register(socket.create_server(place, family=family, backlog=512), selectors.EVENT_READ, on_client)
    datagrams = socket.socket(family, socket.SOCK_DGRAM)
    if family == socket.AF_INET:
        datagrams.setsockopt(socket.IPPROTO_IP, IP_PKTINFO, 1)
    else:
        datagrams.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        datagrams.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVPKTINFO, 1)
        datagrams.setsockopt(socket.IPPROTO_IP, socket.IP_TRANSPARENT, 1)
    datagrams.bind(place)
    selector.register(datagrams, selectors.EVENT_READ, on_datagram)
print("serving", flush=True)
while True:
    for key, _ in selector.select():
        key.data(key.fileobj)
