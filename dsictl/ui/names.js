// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
// The names of zones, groups and nodes in an overview.

import { OUTSIDE } from "./dom.js";

/** A zone's id is its ScID. A former zone has a larger id, and null stands for the ports without a socket. */
export const isFormer = (zone) => zone > OUTSIDE;

export function namesOf({ zones: { declared, accounts, groups, former }, nodes, file_modes: modes, quarantines, map }) {
  const zones = new Map([
    [0, "kernel"], [1, "management"], [2, "default"], [OUTSIDE, "outside"], [null, "no socket"],
    ...declared, ...former.map(([id, name]) => [id, `${name} (former)`]),
  ]);
  const nodeNames = new Map(nodes.map((node) => [node.snid, node.name]));
  const fileModes = new Map(modes);
  const held = new Map(quarantines.map((quarantine) => [quarantine.scid, quarantine]));
  const rangeOf = (id) => accounts.find((range) => id >= range.scid && id < range.scid + range.count);
  const classes = accounts.map((range) => [zones.get(range.class), [[range.scid, range.scid + range.count - 1]]]);
  const members = new Map([...groups, ...classes]);
  const zone = (id) => {
    const range = rangeOf(id);
    return range ? `${zones.get(range.class)}/${range.user + id - range.scid}` : zones.get(id) ?? `ScID ${id}`;
  };
  const ends = map?.edges.flatMap((edge) => [edge.source, edge.target]) ?? [];
  // A class has no flows of its own. Its accounts appear once they have some.
  const known = [...new Set([...declared.map(([id]) => id), ...held.keys(), ...ends])]
    .filter((id) => !accounts.some((range) => range.class === id));
  const inGroup = (name) => known.filter((id) => members.get(name)?.some(([first, last]) => id >= first && id <= last));
  return {
    zone,
    known,
    groups: [...members.keys()],
    inGroup,
    /** The zones whose names contain a text, and the members of a group with that name. */
    matching(text) {
      const wanted = text.toLowerCase();
      const group = [...members.keys()].find((name) => name.toLowerCase() === wanted);
      return [...new Set([...inGroup(group), ...known.filter((id) => zone(id).toLowerCase().includes(wanted))])];
    },
    fileMode: (id) => fileModes.get(rangeOf(id)?.class ?? id),
    quarantine: (id) => held.get(id) ?? held.get(rangeOf(id)?.class),
    node: (snid) => nodeNames.get(snid) ?? `SnID ${snid}`,
  };
}
