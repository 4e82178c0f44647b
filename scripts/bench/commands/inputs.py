# SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
"""Generates the benchmark's policies, events, flows and Kubernetes objects. The same scale gives the same input."""

import json
import random
import time
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path

Record = dict[str, object]

FIRST_ZONE = 1000
OUTSIDE = 2**32 - 1
# Each zone is a client of the next few, and belongs to a team.
SERVERS = 4
TEAM = 10
# The version that the benchmark's cluster gives to mixed.xml.
ACTIVE = 2
# The SnID of the node that reports the events and flows.
REPORTER = 60_000


@dataclass(frozen=True)
class Size:
    """The amounts at one scale, and the directory for their files."""

    scale: int
    directory: Path

    @property
    def zones(self) -> int:
        """The number of zones, and of nodes."""
        return 50 * self.scale

    @property
    def events(self) -> int:
        """The number of events, and of flow records."""
        return 10_000 * self.scale

    @property
    def entries(self) -> int:
        """The number of NetworkPolicies, of expectations, and of rules for single addresses."""
        return 500 * self.scale

    def file(self, name: str) -> Path:
        """The input of this name, which is written on first use."""
        path = self.directory / name
        if not path.exists():
            write(path, FILES[name](self))
        return path


def write(path: Path, lines: Iterable[str]) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("w") as file:
        file.writelines(line + "\n" for line in lines)


def address(number: int) -> str:
    """Distinct public addresses that are not adjacent, in no order."""
    bits = number * 2_654_435_761 % 2**23 * 2
    return f"23.{bits >> 16}.{bits >> 8 & 255}.{bits & 255}"


def port(zone: int) -> int:
    return 8000 + zone % 1000


def zone(number: int) -> str:
    return (
        f'<zone name="z{number}" ScID="{FIRST_ZONE + number}"><workload unit="z{number}.service"/>'
        f'<files private="/var/lib/z{number}" read="/etc/z{number}"/></zone>'
    )


def document(body: Iterable[str]) -> Iterator[str]:
    yield '<DSP xmlns="urn:dsi:dsp:1" mode="enforcing">'
    yield '<allow from="default" to="default outside"/>'
    yield '<allow from="outside" to="default" tcp="22"/>'
    yield from body
    yield "</DSP>"


def group(name: str, members: Iterable[int]) -> str:
    return f'<group name="{name}">{" ".join(f"z{number}" for number in members)}</group>'


def plain(size: Size, rules: Iterable[str] = ()) -> Iterator[str]:
    """Zones in the group `all`, with these rules."""
    contexts = f"<contexts>{group('all', range(size.zones))}</contexts>"
    return document([*map(zone, range(size.zones)), contexts, *rules])


def mixed(size: Size, changed: int = 0) -> Iterator[str]:
    """Teams of zones with files, servers, peers outside and a protocol. The first `changed` zones get other ports."""
    zones = range(size.zones)
    teams = [group(f"team{first}", zones[first : first + TEAM]) for first in zones[::TEAM]]
    rules = [f"<contexts>{''.join(teams)}</contexts>"]
    for client in zones:
        for step in range(1, SERVERS + 1):
            server = (client + step) % size.zones
            tcp = port(server) + (client < changed and step == 1)
            rules.append(f'<allow id="r{client}-{step}" from="z{client}" to="z{server}" tcp="{tcp}"/>')
        rules.append(f'<allow from="z{client}" to="{address(client)} 198.51.100.53" tcp="443" udp="53"/>')
    for first in zones[::TEAM]:
        rules.append(f'<allow from="outside" to="z{first}" tcp="443"/>')
        rules.append(f'<allow from="team{first}" to="outside" names="api{first}.example.com" tcp="443"/>')
        rules.append(f'<allow from="z{first}" to="198.51.100.1" protocols="gre"/>')
    return document([*map(zone, zones), *rules])


def long_form(size: Size) -> Iterator[str]:
    contexts = (f'<context ScID="{FIRST_ZONE + number}" name="z{number}"/>' for number in range(size.zones))
    rules = (
        f"<network_permission><source_ScID>z{client}</source_ScID><target_ScID>z{(client + step) % size.zones}</target_ScID>"
        "<grant>connect</grant></network_permission>"
        for client in range(size.zones)
        for step in range(1, SERVERS + 1)
    )
    yield '<DSP xmlns="urn:dsi:dsp:1" mode="enforcing">'
    yield from ["<contexts>", *contexts, "</contexts>", "<rules>", *rules, "</rules>", "</DSP>"]


def block_list(size: Size, first: int = 0) -> Iterator[str]:
    """1,000 networks at the usual size, denied to all zones."""
    networks = " ".join(f"{45 + (n >> 15)}.{n >> 7 & 255}.{n * 2 & 255}.0/24" for n in range(first, first + 1000 * size.scale))
    rules = ['<allow from="all" to="outside" tcp="443"/>', '<deny from="all" to="blocked"/>']
    return plain(size, [f'<addresses name="blocked">{networks}</addresses>', *rules])


def mesh(size: Size, tcp: int = 7000) -> Iterator[str]:
    return plain(size, [f'<allow from="all" to="all" tcp="{tcp}"/>'])


def addresses(size: Size) -> Iterator[str]:
    """What `learn` writes for a client of many servers outside."""
    return plain(size, (f'<allow from="z0" to="{address(number)}" tcp="443"/>' for number in range(size.entries)))


def includes(size: Size) -> Iterator[str]:
    """A file for each team. Every other zone lacks the delegation for the files that it uses."""
    lines = ["<includes>"]
    for first in range(0, size.zones, TEAM):
        members = range(first, first + TEAM)
        zones = (f'<zone name="z{number}" ScID="{FIRST_ZONE + number}"/>' for number in members)
        write(size.directory / f"team{first}.xml", ['<part xmlns="urn:dsi:dsp:1">', *zones, "</part>"])
        paths = " ".join(f"/srv/app{number}" for number in members[::2])
        scids = f"{FIRST_ZONE + first}-{FIRST_ZONE + members[-1]}"
        lines.append(f'<include href="team{first}.xml" contexts="{scids}" paths="{paths}"/>')
    return document([*lines, "</includes>"])


def rejected(size: Size) -> Iterator[str]:
    """A learned rule in a comment for each zone, and one for a zone that no longer exists."""
    clients = [*(f"z{number}" for number in range(size.zones)), "gone"]
    return plain(size, (f'<!-- <allow from="{name}" kernel="bpf" comment="learned: seen once"/> -->' for name in clients))


def events(size: Size, kind: str) -> Iterator[Record]:
    """Denials in permissive mode. Between zones, mixed.xml allows half of them."""
    pick = random.Random(2).randrange
    start = time.time_ns() - 600 * 10**9
    for number in range(size.events):
        client = pick(size.zones)
        event: Record = {
            "id": f"{REPORTER}-0badcafe-{number}", "time_unix_ns": start + number, "node_snid": REPORTER,
            "reason": "no-permission", "class": "network", "permission": "connect", "hook": "socket_connect",
            "sscid": FIRST_ZONE + client, "ssnid": 1, "pid": 7, "comm": "app",
        }
        if kind in ("zones", "out", "in", "ports", "gre"):
            event.update(protocol="tcp", source_address="10.0.0.1", source_port=pick(32768, 60000))
            event.update(tscid=OUTSIDE, target_address=address(number), target_port=443)
        if kind == "zones":
            server = (client + 1 + pick(2 * SERVERS)) % size.zones
            event.update(tscid=FIRST_ZONE + server, tsnid=1, target_address="10.0.0.2", target_port=port(server))
            event.update(hook="socket_sock_rcv_skb", policy_version=ACTIVE)
        elif kind == "out":
            event.update(sscid=FIRST_ZONE)
        elif kind == "ports":
            event.update(sscid=FIRST_ZONE, target_port=pick(1024, 32768))
        elif kind == "in":
            event.update(reason="no-label", hook="socket_sock_rcv_skb", sscid=OUTSIDE, ssnid=0, source_address=address(number))
            event.update(tscid=FIRST_ZONE + client, tsnid=1, target_address="10.0.0.1", target_port=8443)
        elif kind == "gre":
            event.update(protocol="gre", permission="send", hook="local_out", source_port=0, target_port=0)
            event.update(target_address="198.51.100.1")
        elif kind == "files":
            path = f"/srv/app{client}/d{pick(6)}/s{pick(20)}/f{number}.dat"
            event.update({"class": "file"}, permission=("read", "write")[pick(2)], hook="file_open", path=path)
        elif kind == "kernel":
            event.update({"class": "system"}, permission=("bpf", "sys_admin")[pick(2)], hook="capable")
        yield event


def flows(size: Size) -> Iterator[Record]:
    """Flows that mixed.xml allows, from all nodes to one."""
    pick = random.Random(3).randrange
    now_ms = time.time_ns() // 10**6
    for _ in range(size.events):
        client = pick(size.zones)
        server = (client + 1 + pick(SERVERS)) % size.zones
        yield {
            "first_unix_ms": now_ms, "last_unix_ms": now_ms, "sscid": FIRST_ZONE + client, "ssnid": 1 + pick(size.zones),
            "tscid": FIRST_ZONE + server, "tsnid": REPORTER, "protocol": 6, "port": port(server),
            "verdict": "FLOW_VERDICT_ALLOWED", "policy_version": ACTIVE, "count": 1,
        }


def event_lines(kind: str, size: Size) -> Iterator[str]:
    return map(json.dumps, events(size, kind))


def expectations(size: Size) -> Iterator[str]:
    for client in range(size.zones):
        for step in range(1, 2 * SERVERS + 1):
            server = (client + step) % size.zones
            yield f"{'allow' if step <= SERVERS else 'deny'} z{client} connect z{server} port {port(server)}"
        yield f"allow z{client} write /var/lib/z{client}/data"
        yield f"deny z{client} connect outside:203.0.113.1 port 443"


def kubernetes(size: Size) -> Iterator[str]:
    """A Deployment and a NetworkPolicy for each application, in namespaces of ten. Each admits the one before it."""
    for number in range(size.entries):
        metadata = {"name": f"app{number}", "namespace": f"team{number // TEAM}"}
        own, client = ({"matchLabels": {"app": f"app{it}"}} for it in (number, number - 1))
        template = {"metadata": {"labels": own["matchLabels"]}, "spec": {"containers": [{"name": "app", "image": "app"}]}}
        ingress = [{"from": [{"podSelector": client}], "ports": [{"port": port(number)}]}]
        for version, kind, spec in (
            ("apps/v1", "Deployment", {"selector": own, "template": template}),
            ("networking.k8s.io/v1", "NetworkPolicy", {"podSelector": own, "ingress": ingress}),
        ):
            yield "---\n" + json.dumps({"apiVersion": version, "kind": kind, "metadata": metadata, "spec": spec})


def services(size: Size) -> Iterator[str]:
    """Installs a service for each zone below `root`, and returns a policy for as many other zones."""
    root = size.directory / "root"
    names = [f"app{number}" for number in range(size.zones)]
    write(root / "var/lib/dpkg/status", (f"Package: {name}\nStatus: install ok installed\nVersion: 1\n" for name in names))
    for name in names:
        program, unit = f"usr/bin/{name}", f"usr/lib/systemd/system/{name}.service"
        write(root / program, [])
        (root / program).chmod(0o755)
        write(root / unit, ["[Service]", f"ExecStart=/{program}", f"StateDirectory={name}", "[Install]", "WantedBy=multi-user.target"])
        write(root / f"var/lib/dpkg/info/{name}.list", [f"/{program}", f"/{unit}"])
    return mixed(size)


FILES: dict[str, Callable[[Size], Iterable[str]]] = {
    "plain.xml": plain,
    "mixed.xml": mixed,
    "mixed-one-change.xml": partial(mixed, changed=1),
    "mixed-all-changed.xml": lambda size: mixed(size, size.zones),
    "long-form.xml": long_form,
    "block-list.xml": block_list,
    "block-list-changed.xml": partial(block_list, first=10),
    "mesh.xml": mesh,
    "mesh-changed.xml": partial(mesh, tcp=7001),
    "addresses.xml": addresses,
    "includes.xml": includes,
    "rejected.xml": rejected,
    "services.xml": services,
    "mixed.expect": expectations,
    "addresses.expect": lambda size: (f"allow z0 connect outside:{address(n)} port 443" for n in range(size.entries)),
    "kubernetes.yaml": kubernetes,
    **{f"{kind}.jsonl": partial(event_lines, kind) for kind in ("zones", "out", "ports", "in", "gre", "files", "kernel")},
}
