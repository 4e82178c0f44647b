#!/usr/bin/env python3
"""Prints a CycloneDX 1.5 bill of materials: the crates that the programs link, and the other code that DSI ships.

usage: scripts/packaging/sbom.py VERSION MODULE_RUST PROGRAMS_RUST      the versions of DSI and of its two compilers
"""

import json
import re
import subprocess
import sys
import tomllib
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PROGRAMS = ["dsictl", "dsi-smd", "dsi-ssd"]
TARGETS = ["x86_64-unknown-linux-gnu", "aarch64-unknown-linux-gnu"]

Component = dict[str, object]


def library(name: str, version: str, purl: str, licence: str) -> Component:
    return {
        "type": "library",
        "name": name,
        "version": version,
        "purl": purl,
        "licenses": [{"expression": licence}],
    }


def crates() -> list[Component]:
    """cargo resolves the features, so a crate that only the tests use is left out."""
    command = ["cargo", "tree", "--locked", "--quiet", "--edges=normal,no-proc-macro", "--prefix=none", "--no-dedupe"]
    command += ["--format={p}|{l}", *(f"--package={it}" for it in PROGRAMS), *(f"--target={it}" for it in TARGETS)]
    tree = subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout
    locked = tomllib.loads((ROOT / "Cargo.lock").read_text())["package"]
    checksums = {(it["name"], it["version"]): it.get("checksum") for it in locked}
    found = []
    for name, version, licence in sorted(set(re.findall(r"^(\S+) v([^\s|]+).*\|(.*)$", tree, re.MULTILINE))):
        # The workspace's own crates have none.
        if checksum := checksums[name, version]:
            purl = f"pkg:cargo/{name}@{version.replace('+', '%2B')}"
            component = library(name, version, purl, re.sub(r" ?/ ?", " OR ", licence))
            found.append(component | {"hashes": [{"alg": "SHA-256", "content": checksum}]})
    return found


def cytoscape() -> Component:
    [script] = (ROOT / "dsictl/ui/vendor").glob("cytoscape*js")
    [version] = set(re.findall(r'\.version="([0-9.]+)"', script.read_text()))
    return library("cytoscape", version, f"pkg:npm/cytoscape@{version}", "MIT")


def main(version: str, module_rust: str, programs_rust: str) -> None:
    rust = [
        library(f"Rust {part}", it, f"pkg:generic/rust-{part}@{it}", "MIT OR Apache-2.0")
        for part, it in [("core", module_rust), ("std", programs_rust)]
    ]
    document = {
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": {"component": {"type": "application", "name": "dsi", "version": version}},
        "components": [*crates(), cytoscape(), *rust],
    }
    print(json.dumps(document, indent=2))


if __name__ == "__main__":
    main(*sys.argv[1:])
