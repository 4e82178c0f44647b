#!/usr/bin/env python3
"""Checks that no import runs upward through the layers of ARCHITECTURE.md, "Code map".

Tests are exempt.
usage: scripts/lint layers
"""

import re
import sys
from collections.abc import Iterator
from pathlib import Path

# The top-level modules of each crate, from the highest layer to the lowest. The modules of one string are one layer,
# and may import each other. REST stands for all modules that are not named.
MODULES = {
    "dsm": [
        "entry",
        "handover",
        "netlink",
        "hooks",
        "audit counters refusal state",
        "sys text",
        "engine",
    ],
    "dsictl/src": ["cli", "commands", "REST"],
    "dsp-schema/src": ["analysis", "compile", "parse", "check", "policy", "input", "REST"],
    "smd/src": [
        "driver",
        "machine",
        "zone_identity",
        "membership",
        "observe",
        "quarantine",
        "kernel",
        "zones",
        "preflight",
        "network",
        "store",
        "runtime",
        "peers",
        "system",
    ],
    "ssd/src": [
        "app",
        "api",
        "controllers",
        "detection",
        "export",
        "ops",
        "session",
        "context",
        "distribution",
        "scope",
        "store",
        "vitals",
        "identity",
        "config",
        "audit",
        "history",
        "metrics",
        "clock",
        "error",
        "state",
    ],
}

# The crates, in the same form, by directory.
CRATES = [
    "dsictl smd ssd",
    "lib/bootstrap lib/node",
    "lib/recovery",
    "lib/advisor lib/bundle lib/daemon lib/enrolment lib/manual lib/signin",
    "lib/transport",
    "lib/api lib/storage",
    "dsp-schema lib/netlink lib/pki",
    "dsm/engine lib/time",
]
TEST_SUPPORT = {"lib/reference", "lib/testing"}

COMMENT_OR_LITERAL = re.compile(
    r"""//[^\n]*|/\*.*?\*/|\b[bc]?r(\#*)".*?"\1|"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])'""",
    re.DOTALL,
)
EXEMPT = re.compile(r"#\[cfg\(test\)\]")
PATH_START = re.compile(r"(?<![\w:])(?:crate|super)::")
TOKEN = re.compile(r"\s*(\w+|::|\S)")


def line_breaks(text: str) -> str:
    """What replaces removed text, so that line numbers stay right."""
    return " " + "\n" * text.count("\n")


def item_end(code: str, start: int) -> int:
    """Where the item, field or statement that begins at `start` ends."""
    depth = 0
    for at in range(start, len(code)):
        char = code[at]
        depth += (char in "([{") - (char in ")]}")
        if depth < 0:
            return at
        if depth == 0 and char in ";}":
            return at + 1
    return len(code)


def checked_code(source: str) -> str:
    """The source without comments, literals and exempt items."""
    code = COMMENT_OR_LITERAL.sub(lambda found: line_breaks(found[0]), source)
    while found := EXEMPT.search(code):
        start, end = found.start(), item_end(code, found.end())
        code = code[:start] + line_breaks(code[start:end]) + code[end:]
    return code


def expand(code: str, start: int) -> Iterator[tuple[int, list[str]]]:
    """The paths of the path or `use` tree at `start`, each with the offset of its end."""
    groups: list[list[str]] = []
    path: list[str] = []
    at, wants_name = start, True
    while found := TOKEN.match(code, at):
        token = found[1]
        if token == "::":
            wants_name = True
        elif wants_name and token == "{":
            groups.append(path)
        elif wants_name and (token.isidentifier() or token == "*"):
            path, wants_name = [*path, token], False
        elif not groups or token in ",}":
            if not wants_name and path:
                yield at, path
            if not groups:
                return
            if token == "}":
                groups.pop()
            wants_name = token == ","
            path = groups[-1] if wants_name else []
        at = found.end()


def imports(module: list[str], source: str) -> Iterator[tuple[int, list[str]]]:
    """The line and absolute form of each path into this crate."""
    code = checked_code(source)
    for start in PATH_START.finditer(code):
        for at, path in expand(code, start.start()):
            ups = path.count("super")
            absolute = ["crate", *module[:-ups], *path[ups:]] if ups else path
            yield code.count("\n", 0, at) + 1, absolute


def depth_of(layers: list[str], name: str) -> int | None:
    """The index of a module's or crate's layer."""
    return next((n for n, layer in enumerate(layers) if name in layer.split()), None)


def check_file(root: str, file: str, source: str) -> Iterator[str]:
    """The errors in one source file of the crate at `root`."""
    module = [part for part in Path(file).relative_to(root).with_suffix("").parts if part != "mod"]
    if module[0] in ("stand-in", "engine") or any(part.endswith("tests") for part in module):
        return
    layers = MODULES[root]
    own = 0 if module[0] in ("lib", "main") else depth_of(layers, module[0])
    if own is None:
        own = depth_of(layers, "REST")
    if own is None:
        yield f"{file}:1: `{module[0]}` is in no layer; add it to ARCHITECTURE.md and to MODULES in scripts/layers.py"
        return
    for line, path in imports(module, source):
        name = "::".join(path)
        target = depth_of(layers, path[1])
        if target is None and (Path(root, path[1]).is_dir() or Path(root, f"{path[1]}.rs").is_file()):
            target = depth_of(layers, "REST")
        if target is not None and target < own:
            yield (
                f"{file}:{line}: `{module[0]}` imports `{name}` from a higher layer; "
                f"move that item down to `{module[0]}` or below, or move its user up"
            )


def check_manifest(crate: str, manifest: str, directories: dict[str, str]) -> Iterator[str]:
    """The errors in a crate's `[dependencies]`. `directories` maps the workspace's packages to their directories."""
    own = depth_of(CRATES, crate)
    if own is None:
        yield f"{crate}/Cargo.toml:1: the crate is in no layer; add it to ARCHITECTURE.md and to CRATES in scripts/layers.py"
        return
    section = ""
    for line, text in enumerate(manifest.splitlines(), 1):
        section = text if text.startswith("[") else section
        package = re.split(r"[ .=]", text)[0]
        if section == "[dependencies]" and package in directories:
            target = depth_of(CRATES, directories[package])
            if target is None or target <= own:
                yield (
                    f"{crate}/Cargo.toml:{line}: `{package}` is not in a lower layer; "
                    "move what both crates need to a crate below them"
                )


def check_repository() -> Iterator[str]:
    """The errors in the repository, which is the current directory."""
    for root in MODULES:
        for file in sorted(Path(root).rglob("*.rs")):
            yield from check_file(root, str(file), file.read_text("utf-8"))
    workspace = Path("Cargo.toml").read_text("utf-8")
    directories = dict(re.findall(r'^([\w-]+) = \{ path = "([^"]+)"', workspace, re.MULTILINE))
    crates = {*" ".join(CRATES).split(), *(str(it.parent) for it in Path("lib").glob("*/Cargo.toml"))}
    for crate in sorted(crates - TEST_SUPPORT):
        yield from check_manifest(crate, Path(crate, "Cargo.toml").read_text("utf-8"), directories)


def test_the_check() -> None:
    """Fails unless planted imports are found, each on its line, and exempt ones are not."""
    store, hook = "ssd/src/store/disk/mod.rs", "dsm/state/keys.rs"
    cases: list[tuple[str, str, str, list[int]]] = [
        ("ssd/src", store, "use crate::api::Admin;", [1]),
        ("ssd/src", store, "use crate::{\nstate::{A, B as C},\napp::{self},\napi,\n};", [3, 4]),
        ("ssd/src", store, "fn f() {\nsuper::super::app::run(crate::state::A {})\n}", [2]),
        ("ssd/src", store, '// crate::api\nconst A: &str = "crate::api";', []),
        ("ssd/src", store, "#[cfg(test)]\nmod t { use crate::api; }\nuse crate::app;", [3]),
        ("ssd/src", "ssd/src/store/tests/a.rs", "use crate::api;", []),
        ("ssd/src", "ssd/src/new.rs", "", [1]),
        ("dsm", hook, "use crate::sys::a;\nuse crate::hooks::b;", [2]),
    ]
    for root, file, source, lines in cases:
        found = [int(error.split(":")[1]) for error in check_file(root, file, source)]
        assert found == lines, (source, found)
    for section, count in ("dependencies", 1), ("dev-dependencies", 0):
        errors = check_manifest("lib/api", f"[{section}]\ndsi-ssd.workspace = true", {"dsi-ssd": "ssd"})
        assert len(list(errors)) == count, section


if __name__ == "__main__":
    test_the_check()
    sys.exit("\n".join(f"error: {error}" for error in check_repository()) or None)
