#!/usr/bin/env python3
"""Searches a process's memory for the private key (P-256) of a public key.

usage: key-search.py find PID POINT     prints the key that smd holds for an uncompressed point
       key-search.py count PID SCALAR   prints how often the key occurs, in either byte order
Both arguments are hexadecimal.
"""

import sys
from collections.abc import Iterator

P = 2**256 - 2**224 + 2**192 + 2**96 - 1
G = (
    0x6B17D1F2E12C4247F8BCE6E563A440F277037D812DEB33A0F4A13945D898C296,
    0x4FE342E2FE1A7F9B8EE7EB4A7C0F9E162BCE33576B315ECECBB6406837BF51F5,
)
Point = tuple[int, int]


def add(a: Point, b: Point) -> Point:
    rise, run = (3 * a[0] ** 2 - 3, 2 * a[1]) if a == b else (b[1] - a[1], b[0] - a[0])
    slope = rise * pow(run, -1, P)
    x = (slope**2 - a[0] - b[0]) % P
    return x, (slope * (a[0] - x) - a[1]) % P


def public_x(scalar: int) -> int:
    point = G
    for bit in bin(scalar)[3:]:
        point = add(point, point)
        if bit == "1":
            point = add(point, G)
    return point[0]


def regions(pid: str) -> Iterator[bytes]:
    """Everything that the process can have written."""
    with open(f"/proc/{pid}/maps") as maps, open(f"/proc/{pid}/mem", "rb", buffering=0) as memory:
        lines = maps.readlines()
        for line in lines:
            span, mode = line.split()[:2]
            if mode.startswith("rw"):
                start, end = (int(address, 16) for address in span.split("-"))
                try:
                    memory.seek(start)
                    yield memory.read(end - start)
                except OSError:
                    # Only a region that has just been unmapped may be skipped.
                    maps.seek(0)
                    if line in maps.readlines():
                        raise


def find(pid: str, x: int) -> int:
    """Tries the words around the public key, which the p256 crate keeps in Montgomery form beside the private one."""
    anchor = ((x << 256) % P).to_bytes(32, "little")
    for region in regions(pid):
        at = -1
        while (at := region.find(anchor, at + 1)) >= 0:
            for offset in sorted(range(-96, 104, 8), key=lambda it: abs(it + 32)):
                scalar = int.from_bytes(region[at + offset : at + offset + 32], "little")
                if scalar >> 200 and public_x(scalar) == x:
                    return scalar
    sys.exit("the key was not found")


command, process, text = sys.argv[1:]
value = bytes.fromhex(text)
if command == "find":
    print(f"{find(process, int.from_bytes(value[1:33], 'big')):064x}")
else:
    print(sum(region.count(value) + region.count(value[::-1]) for region in regions(process)))
