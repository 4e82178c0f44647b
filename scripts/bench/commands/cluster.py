# SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
"""Starts one server with a policy, offline nodes, and a history of events and flows."""

import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from importlib import import_module
from itertools import islice
from pathlib import Path
from queue import SimpleQueue
from typing import Any

from inputs import REPORTER, Size, events, flows

PROTO = Path(__file__).resolve().parents[3] / "proto"
# As in lib/api: the protocol's version, the events in a batch, and the batches that may be unacknowledged.
PROTOCOL = 4
BATCH = 256
WINDOW = 4
# A rule for a newer image than this is refused while the node is offline.
ANY_IMAGE = 2**16


def run(size: Size, *command: str | Path) -> None:
    done = subprocess.run(command, cwd=size.directory, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise RuntimeError(f"{' '.join(map(str, command))}: {done.stderr[-500:]}")


@contextmanager
def running(size: Size) -> Iterator[None]:
    """The cluster's profile is `admin` in the size's directory. Its active policy is mixed.xml."""
    with socket.create_server(("127.0.0.1", 0)) as probe:
        address = f"127.0.0.1:{probe.getsockname()[1]}"
    run(size, "dsictl", "cluster", "init", "bench", "--server", address, "--data-dir", "server")
    run(size, "dsi-fill-store", "server", str(size.zones))
    (size.directory / "server/ssd.toml").write_text("[history]\nmax_bytes = 4_000_000_000\n")
    command = ["ssd", "--dir", "server", "--listen", address, "--metrics", "127.0.0.1:0"]
    with (size.directory / "ssd.log").open("w") as log, subprocess.Popen(command, cwd=size.directory, stderr=log) as server:
        try:
            await_leader(size, server)
            for policy in ("mixed-one-change.xml", "mixed.xml"):
                run(size, "dsictl", "policy", "apply", "--no-wait", "--force", size.file(policy))
            report(size, address)
            yield
        finally:
            server.kill()


def await_leader(size: Size, server: "subprocess.Popen[bytes]") -> None:
    deadline = time.monotonic() + 300
    while True:
        try:
            return run(size, "dsictl", "policy", "history")
        except RuntimeError as error:
            if server.poll() is not None or time.monotonic() > deadline:
                raise RuntimeError(f"{error}{(size.directory / 'ssd.log').read_text()[-500:]}") from error
            time.sleep(0.2)


def report(size: Size, address: str) -> None:
    """Joins as one more node, and sends the events and flows as its manager would."""
    run(size, "protoc", "--python_out=.", f"-I{PROTO}", *PROTO.glob("dsi/v1/*.proto"))
    sys.path.append(str(size.directory))
    grpc = import_module("grpc")
    admin, enrolment, manager = (import_module(f"dsi.v1.{name}_pb2") for name in ("admin", "enrolment", "manager"))

    def read(name: str) -> bytes:
        return (size.directory / name).read_bytes()

    def connect(*own: str) -> Any:
        # With the CA as its root, gRPC would append that to the node's chain, and ssd accepts only the chain that it issued.
        credentials = grpc.ssl_channel_credentials(read("server/server.pem"), *map(read, own))
        return grpc.secure_channel(address, credentials, [("grpc.enable_http_proxy", 0), ("grpc.max_receive_message_length", -1)])

    def call(channel: Any, route: str, request: Any, response: Any) -> Any:
        with channel:
            return response.FromString(channel.unary_unary(f"/dsi.v1.{route}")(request.SerializeToString(), timeout=300))

    request = admin.CreateJoinTokenRequest(name="reporter", snid=REPORTER)
    token = call(connect("admin/admin.key", "admin/admin.pem"), "Admin/CreateJoinToken", request, admin.CreateJoinTokenResponse)
    key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout node.key"
    run(size, "openssl", "req", "-new", *key.split(), "-subj", "/CN=reporter", "-outform", "DER", "-out", "node.csr")
    request = enrolment.JoinRequest(token=token.token, name="reporter", csr_der=read("node.csr"), addresses=["10.0.0.2"])
    joined = call(connect(), "Enrolment/Join", request, enrolment.JoinResponse)
    (size.directory / "node.der").write_bytes(joined.certificate_der)
    run(size, "openssl", "storeutl", "-certs", "-out", "node.pem", "node.der")

    outgoing: SimpleQueue[bytes | None] = SimpleQueue()

    def send(**body: object) -> None:
        outgoing.put(manager.FromManager(**body).SerializeToString())

    with connect("node.key", "node.pem") as channel:
        send(hello={"protocol": PROTOCOL, "software_version": "2.0.0", "image_format": ANY_IMAGE})
        incoming = map(manager.ToManager.FromString, channel.stream_stream("/dsi.v1.Manager/Sync")(iter(outgoing.get, None)))
        denials, records = events(size, "zones"), flows(size)
        sent = taken = 0
        while True:
            while sent < taken + WINDOW and (batch := list(islice(denials, BATCH))):
                sent += 1
                send(audit={"stream": 1, "sequence": sent, "events": batch, "flows": {"flows": list(islice(records, BATCH))}})
            if taken == sent:
                break
            message = next(incoming)
            taken = max(taken, message.audit_taken.sequence)
            if message.HasField("heartbeat"):
                send(heartbeat={})
        outgoing.put(None)
