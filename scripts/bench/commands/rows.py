# SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
"""What the benchmark runs, what each run must print, and the commands that it leaves out."""

from collections.abc import Callable
from dataclasses import dataclass

from inputs import ACTIVE, FIRST_ZONE, REPORTER, SERVERS, Size

Count = Callable[[Size], int]
# The exit code for a change that is stored, and that offline nodes lack.
OFFLINE = 6


@dataclass(frozen=True)
class Row:
    """One command on one shape of input."""

    # The arguments of dsictl. `@NAME` is a generated input, `<@NAME` is one on standard input, and `*` matches files.
    command: str
    # The output must match this regular expression at least so often.
    expected: str
    count: Count = lambda _: 1
    code: int = 0
    # Whether it needs the server.
    server: bool = False
    # Commands that run first, and are not measured. `>NAME` saves the output.
    before: tuple[str, ...] = ()
    # Whether it changes the cluster, and so runs only once.
    changes: bool = False
    # For `ui`: what to ask it, or "browser" to measure Chromium while it loads the page.
    queries: tuple[object, ...] = ()
    # The largest scale at which the input is within the product's limits.
    max_scale: int = 100


def zones(size: Size) -> int:
    return size.zones


def events(size: Size) -> int:
    return size.events


def addresses(size: Size) -> int:
    """`learn` keeps at most 50,000 accesses."""
    return min(size.events, 50_000) - size.entries


def reading(command: str, expected: str, count: Count = lambda _: 1, code: int = 0) -> Row:
    return Row(command, expected, count, code, server=True)


def changing(command: str, expected: str, *before: str, code: int = 0) -> Row:
    return Row(command, expected, code=code, server=True, before=before, changes=True)


SHAPES = ("mixed", "long-form", "includes", "addresses", "block-list", "mesh")
LEARN = "policy learn --root empty --policy"
LEARNED = "learned: seen"
APPLY = "policy apply --no-wait --force"
PERIOD = {"seconds": 3600}
ZONE = {**PERIOD, "zone": FIRST_ZONE}
FLOW = {
    "verdict": "denied", "source": FIRST_ZONE, "source_node": 1, "target": FIRST_ZONE + 9, "target_node": 2, "node": 2,
    "protocol": "tcp", "port": 80, "address": "", "reply": False, "multicast": False, "reason": "no-permission", "rule": 0,
    "policy_version": ACTIVE, "count": 1, "first": 0, "last": 0,
}
QUERIES = (
    {"overview": PERIOD}, {"flows": ZONE}, {"events": ZONE}, {"explain": FLOW},
    {"diff": {"before": ACTIVE - 1, "after": ACTIVE}}, {"reach": {"from": "z0", "to": "z20"}},
)

ROWS = [
    *(Row(f"policy validate @{shape}.xml", ": valid") for shape in SHAPES),
    *(Row(f"policy compile @{shape}.xml --unsigned --cluster {'1' * 32} --out image", "image") for shape in ("mixed", "block-list", "mesh")),
    Row("policy can --policy @mixed.xml z0 connect z1 --port 8001", "allowed"),
    Row("policy can --policy @mixed.xml z0 write /var/lib/z1", "denied", code=1),
    Row("policy can --policy @addresses.xml z0 connect outside", "allowed", code=1),
    Row("policy can --policy @block-list.xml z0 connect outside --port 443", "denied by", code=1),
    Row("policy can --policy @mesh.xml z0 connect all --port 7000", "allowed"),
    Row("policy reach --policy @mixed.xml z0 z20", "z0 -> .* -> z20"),
    Row("policy reach --policy @block-list.xml z0 z20", "no chain leads", code=1),
    Row("policy reach --policy @mesh.xml z0 z20", "z0 -> z20"),
    Row("policy test --policy @mixed.xml @mixed.expect", "00 passed, 0 failed"),
    Row("policy test --policy @addresses.xml @addresses.expect", "00 passed, 0 failed"),
    Row("policy diff @mixed.xml @mixed-one-change.xml", "port 8002", code=1),
    Row("policy diff @plain.xml @mixed.xml", r"\n\+ ", lambda size: SERVERS * size.zones, code=1),
    Row("policy diff @plain.xml @addresses.xml", r"\+ z0", code=1),
    Row("policy diff @block-list.xml @block-list-changed.xml", "added to blocked", code=1),
    Row("policy diff @mesh.xml @mesh-changed.xml", "port 7001", code=1),
    Row("policy diff @mixed.xml @mixed-all-changed.xml --events @zones.jsonl", "[1-9][0-9]* now denied", code=1),
    Row("policy diff @plain.xml @mixed.xml --events @gre.jsonl", "[1-9][0-9]* now allowed", code=1),
    Row("policy exposure --policy @services.xml z0 root", "z0"),
    Row(f"{LEARN} @mixed.xml @zones.jsonl", LEARNED, lambda size: SERVERS * size.zones),
    Row(f"{LEARN} @long-form.xml @zones.jsonl", LEARNED, lambda size: SERVERS * size.zones),
    Row(f"{LEARN} @mesh.xml @zones.jsonl", LEARNED, lambda size: SERVERS * size.zones),
    Row(f"{LEARN} @plain.xml @out.jsonl", LEARNED, addresses),
    Row(f"{LEARN} @plain.xml @ports.jsonl", LEARNED, addresses),
    Row(f"{LEARN} @addresses.xml @out.jsonl", LEARNED, addresses),
    Row(f"{LEARN} @block-list.xml @in.jsonl", LEARNED, lambda _: 1000),
    Row(f"{LEARN} @mixed.xml @in.jsonl", LEARNED, lambda _: 1000),
    Row(f"{LEARN} @mixed.xml @gre.jsonl", LEARNED, lambda size: min(size.zones // 2, 1000)),
    Row(f"{LEARN} @plain.xml @files.jsonl", LEARNED, zones),
    Row(f"{LEARN} @includes.xml @files.jsonl", "add to the included file", lambda size: size.zones // 2),
    Row(f"{LEARN} @rejected.xml @kernel.jsonl", "LEFT OUT", zones),
    Row("explain --policy @mixed.xml - <@out.jsonl", "<allow ", lambda size: size.events - 1),
    Row("explain --policy @mixed.xml - <@files.jsonl", "<files ", events),
    Row("policy infer --root root --all --existing @services.xml", '<zone name="app', zones),
    # The zones of 50,000 Deployments do not fit into an image.
    Row("policy import @kubernetes.yaml", "<zone ", lambda size: size.entries, max_scale=10),
    Row(
        "policy drift --policy imported.xml @kubernetes.yaml", "differ",
        before=("policy import @kubernetes.yaml >imported.xml",), max_scale=10,
    ),
    Row("label ls --policy @mixed.xml empty", ""),
    reading("boot policy @long-form.xml --out boot", "boot"),
    reading("status", "node-1"),
    reading("node list", "node-", zones),
    reading("net show", "transport"),
    reading("phase show", "node-", zones),
    reading("doctor --node-dir empty --data-dir empty", "node", code=1),
    reading("identity list", "z1"),
    reading("policy show", "verified"),
    reading("policy history", "bench|admin", lambda _: 2),
    reading("policy unused", "<allow ", zones),
    reading("policy diff --in-force @mixed-all-changed.xml", "would cut off live flows", code=1),
    *(reading(f"policy apply --dry-run --force @{shape}.xml", "would cut off live flows") for shape in ("mixed-all-changed", "block-list", "mesh")),
    reading("policy learn --root empty", LEARNED, lambda size: SERVERS * size.zones),
    reading("policy learn --root empty --flows --policy @plain.xml", LEARNED, zones),
    reading(f"explain {REPORTER}-0badcafe-7", "0badcafe-7"),
    reading("explain - <@zones.jsonl", "0badcafe-", events),
    reading("audit ls", "would deny", events),
    reading("audit tail --replay 500 --count 500", "would deny", lambda _: 500),
    reading("flows --limit 0", "allowed", zones),
    reading("flows --by-zone --zone team0", "allowed", lambda _: SERVERS),
    reading("report --force", "wrote"),
    Row("ui", '"verdict":"allowed"', zones, server=True, queries=QUERIES),
    Row("ui", "[1-9][0-9,]* zones · [1-9]", server=True, queries=("browser",)),
    changing("audit level connections --zone z0", "z0"),
    changing("zone quarantine team0 --reason test", "node-1", code=OFFLINE),
    changing("zone restore z20", "node-1", "zone quarantine z20 --reason test", code=OFFLINE),
    changing(f"{APPLY} @mixed-one-change.xml", "stored"),
    changing("policy rollback --no-wait --force", "stored"),
    changing("policy confirm --no-wait --force", "stored", f"{APPLY} --confirm-within 1h @mixed-all-changed.xml"),
    changing("policy abandon --no-wait", "rolled back", f"{APPLY} --canary reporter @mixed-one-change.xml"),
    # This row comes last, because afterwards every policy needs two signatures.
    changing(
        "policy sign --no-wait --force --signer-key bert/signer.key policy-*.unsigned", "stored",
        "signer create bert --out bert", "signer add bert bert/signer.pem --signatures 2",
        "signer sign --signer-key bert/signer.key signers-1.unsigned", f"{APPLY} @mixed.xml",
    ),
]

# The other commands, by the reason for leaving them out.
EXEMPT = {
    "is another name of a timed command": "policy promote",
    "needs running nodes": "net check, ps, sockets, capture, run, bench serve, bench run, cluster recover",
    "changes or shows one node": """node join-token, node approve, node address ls, node address add, node address remove,
        node set-id, node remove, node unblock, node release, node sign, node quarantine, node restore, phase set""",
    "takes no policy, events, flows or nodes": """cluster init, cluster describe, recovery create, recovery check, zone list,
        pool create, pool set, pool list, pool token, pool revoke, pool unblock, pool prune, pool remove,
        net set, net accept, net unaccept, net kubernetes, net float, net unfloat,
        server add, server ls, server remove, server backup, ca create, ca add, ca sign, ca ls, ca retire,
        admin add, admin join, admin ls, admin set, admin remove, login, logout, logins list, logins revoke,
        provider set, provider list, provider remove, key rotate, policy retention,
        signer list, signer create, signer add, signer revoke, signer require, signer rotate, signer sign,
        program pin, program sign, alarms ls, alarms ack, alarms submit, journal ls, journal verify""",
    "reads a policy only for a zone's name, as a timed command does": "label set, label get, label rm, identity bundle, identity rotate",
}
