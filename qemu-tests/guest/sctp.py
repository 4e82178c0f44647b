"""SCTP clients and servers for the tests. Addresses are lists with commas; a socket binds or connects to all of a list.

serve ADDRESSES PORT one|many|peel   echoes messages, on one-to-one sockets, on one socket, or on peeled-off ones
ask FROM TO PORT SIZE...             sends a message of each size, and checks its echo
stream FROM TO PORT [ADDRESS]        does so until SIGTERM; SIGUSR1 adds the address to the socket
idle FROM TO PORT                    asks once, and waits for the association's end
shut FROM TO PORT                    asks once on a one-to-many socket, and calls shutdown(), which leaves the association up
hang FROM TO PORT                    sends from a page that never arrives, which keeps the socket locked
forge                                at SIGUSR1, copies and forges the packets of the first association that this node has opened
"""

import contextlib
import ctypes
import errno
import fcntl
import mmap
import os
import random
import signal
import socket
import struct
import sys
import threading
import time

SCTP = socket.IPPROTO_SCTP
RTOINFO, NODELAY, EVENTS, BINDX_ADD, PEELOFF, CONNECTX = 0, 3, 11, 100, 102, 110
NOTIFICATION, COMM_UP, COMM_LOST = 0x8000, 0, 1
INIT, DATA, COOKIE_ECHO = 1, 0, 10
UFFDIO_API, UFFDIO_REGISTER = 0xC018AA3F, 0xC020AA00


def say(*words):
    os.write(1, (" ".join(map(str, words)) + "\n").encode())


def pack(addresses, port):
    def one(text):
        if ":" in text:
            return struct.pack("=H", socket.AF_INET6) + struct.pack("!HI16sI", port, 0, socket.inet_pton(socket.AF_INET6, text), 0)
        return struct.pack("=H", socket.AF_INET) + struct.pack("!H4s8x", port, socket.inet_aton(text))

    return b"".join(map(one, addresses.split(",")))


def bound(addresses, port, kind):
    """A socket that retransmits soon."""
    it = socket.socket(socket.AF_INET6 if ":" in addresses else socket.AF_INET, kind, SCTP)
    it.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    it.setsockopt(SCTP, NODELAY, 1)
    it.setsockopt(SCTP, RTOINFO, struct.pack("iIII", 0, 1000, 2000, 500))
    it.setsockopt(SCTP, BINDX_ADD, pack(addresses, port))
    return it


def receive(it):
    message = b""
    while True:
        part, _, flags, peer = it.recvmsg(1 << 17)
        message += part
        if not part or flags & socket.MSG_EOR:
            return message, flags, peer


def echo(it, kind):
    try:
        while True:
            message, flags, peer = receive(it)
            if not message:
                return
            if not flags & NOTIFICATION:
                if message.startswith(b"say "):
                    say("got", message[4:].decode())
                it.sendto(message, peer) if kind == "many" else it.send(message)
                continue
            state, association = struct.unpack_from("8xH6xi", message)
            if state == COMM_LOST:
                say("lost")
            elif state == COMM_UP and kind == "peel":
                threading.Thread(target=echo, args=(peel(it, association), "one")).start()
    except OSError as error:
        say("ended", errno.errorcode[error.errno])


def peel(it, association):
    argument, size = ctypes.create_string_buffer(struct.pack("ii", association, 0), 8), ctypes.c_int(8)
    if ctypes.CDLL(None, use_errno=True).getsockopt(it.fileno(), SCTP, PEELOFF, argument, ctypes.byref(size)) < 0:
        raise OSError(ctypes.get_errno(), "peel-off")
    return socket.socket(fileno=struct.unpack("ii", argument.raw)[1])


def serve(addresses, port, kind):
    it = bound(addresses, int(port), socket.SOCK_STREAM if kind == "one" else socket.SOCK_SEQPACKET)
    it.setsockopt(SCTP, EVENTS, b"\0\1")
    it.listen(16)
    say("ready")
    while kind == "one":
        threading.Thread(target=echo, args=(it.accept()[0], kind)).start()
    echo(it, kind)


def connect(source, to, port):
    it = bound(source, 0, socket.SOCK_STREAM)
    it.setsockopt(SCTP, CONNECTX, pack(to, int(port)))
    return it


def exchange(it, message):
    it.send(message)
    if receive(it)[0] != message:
        sys.exit("the echo differs")


def ask(source, to, port, *sizes):
    it = connect(source, to, port)
    for size in sizes:
        exchange(it, random.randbytes(int(size)))
    say("answered")


def stream(source, to, port, added=None):
    it, count, stop = connect(source, to, port), 0, []
    signal.signal(signal.SIGTERM, lambda *_: stop.append(True))
    signal.signal(signal.SIGUSR1, lambda *_: it.setsockopt(SCTP, BINDX_ADD, pack(added, it.getsockname()[1])))
    say("ready")
    while not stop:
        exchange(it, random.randbytes(1 + count * 997 % 4000))
        count += 1
        say("answers", count)
        time.sleep(0.05)
    say("complete")


def idle(source, to, port):
    it = connect(source, to, port)
    exchange(it, b"say hello")
    say("ready")
    while receive(it)[0]:
        pass


def shut(source, to, port):
    it = bound(source, 0, socket.SOCK_SEQPACKET)
    it.sendto(b"say hello", (to, int(port)))
    receive(it)
    # It fails with ENOTCONN, but still marks the socket.
    with contextlib.suppress(OSError):
        it.shutdown(socket.SHUT_RDWR)
    say("ready")
    signal.pause()


def hang(source, to, port):
    it, page = connect(source, to, port), mmap.mmap(-1, mmap.PAGESIZE, mmap.MAP_PRIVATE)
    faults = ctypes.CDLL(None).syscall({"x86_64": 323, "aarch64": 282}[os.uname().machine], 0)
    address = ctypes.addressof(ctypes.c_char.from_buffer(page))
    fcntl.ioctl(faults, UFFDIO_API, struct.pack("3Q", 0xAA, 0, 0))
    fcntl.ioctl(faults, UFFDIO_REGISTER, struct.pack("4Q", address, len(page), 1, 0))
    say("ready")
    it.send(page)


def checksum(data):
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ 0x82F63B78 * (crc & 1)
    return struct.pack("<I", crc ^ 0xFFFFFFFF)


def forge():
    """A packet socket bypasses the module, as a machine on the link would."""
    wire = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(3))
    wire.bind(("eth0", 0))
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
    say("ready")
    seen = {}
    while DATA not in seen:
        frame, (_, _, direction, _, _) = wire.recvfrom(2000)
        ipv4 = frame[12:14] == b"\x08\x00"
        fixed, end = (34, 54) if ipv4 else (54, 78)
        if direction == socket.PACKET_OUTGOING and frame[23 if ipv4 else 54 : 24 if ipv4 else 55] == b"\x84":
            seen[frame[end + 12]] = (frame[:fixed], frame[fixed:end], frame[end:])

    def send(label, packet):
        head = bytearray(seen[DATA][0])
        packet = packet[:8] + checksum(packet[:8] + bytes(4) + packet[12:]) + packet[12:]
        if head[12:14] == b"\x08\x00":
            head[14], head[24:26] = 0x45 + len(label) // 4, bytes(2)
            head[16:18] = struct.pack("!H", 20 + len(label) + len(packet))
            total = sum(struct.unpack(f"!{10 + len(label) // 2}H", head[14:] + label))
            head[24:26] = struct.pack("!H", ~(total % 0xFFFF) & 0xFFFF)
        else:
            head[18:21] = struct.pack("!HB", len(label) + len(packet), 60 if label else SCTP)
        wire.send(head + label + packet)

    _, label, packet = seen[DATA]

    def message(text, tag=packet[4:8]):
        """The association's next message."""
        number, text = struct.unpack_from("!I", packet, 16)[0] + 1 & 0xFFFFFFFF, b"say " + text
        return packet[:4] + tag + bytes(4) + struct.pack("!BBHIHHI", DATA, 3, 16 + len(text), number, 0, 1, 0) + text

    def changed(at):
        return label[:at] + bytes([label[at] ^ 1]) + label[at + 1 :]

    signal.sigwait([signal.SIGUSR1])
    send(b"", message(b"bare"))
    # A byte of the MAC, one of the ScID, and the flag that ties the label to the tag.
    for at in (-2, -9, -18):
        send(changed(at), message(b"fake"))
    send(seen[INIT][1], message(b"init"))
    # A label of this association, on the handshake of another with the same ports.
    cookie = seen[COOKIE_ECHO][2]
    send(seen[COOKIE_ECHO][1], cookie[:4] + bytes([cookie[4] ^ 1]) + cookie[5:])
    send(label, message(b"copy"))


if __name__ == "__main__":
    try:
        {it.__name__: it for it in (serve, ask, stream, idle, shut, hang, forge)}[sys.argv[1]](*sys.argv[2:])
    except OSError as error:
        # Some kernels report a rejected INIT as ENOPROTOOPT.
        sys.exit("failed " + errno.errorcode[error.errno].replace("ENOPROTOOPT", "ECONNREFUSED"))
