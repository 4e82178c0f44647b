// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
// The lists of nodes and quarantines, and the counts in the header.

import { isOpen } from "./alarms.js";
import { badge, button, byId, h, number, table, text, time, update } from "./dom.js";
import { go } from "./place.js";

/** How many zones in quarantine the notice names. */
const NAMED = 3;

function count(view, label, isBad) {
  const element = byId(`${view}-count`);
  element.textContent = label;
  element.classList.toggle("bad", isBad);
}

function nodeState(node) {
  if (node.quarantine) return badge("bad", "Quarantined");
  if (!node.connected) return badge("bad", "Offline");
  return node.lags ? badge("warning", "Other policy") : badge("good", "Connected");
}

function quarantineNotice(quarantines) {
  const more = quarantines.length > NAMED ? ` and ${number(quarantines.length - NAMED)} more` : "";
  const zones = quarantines.slice(0, NAMED).map((held) => held.zone).join(", ");
  return h("p.notice.bad", `In quarantine: ${zones}${more}. `, button("link", () => go({ view: "nodes" }), "Details"));
}

export function showLists({ nodes, alarms, quarantines }) {
  const connected = nodes.filter((node) => node.connected).length;
  count("nodes", connected < nodes.length ? `${connected}/${nodes.length}` : nodes.length, connected < nodes.length);
  count("alarms", alarms?.filter(isOpen).length || "", true);
  update(byId("quarantines"), quarantines.length > 0 && quarantineNotice(quarantines));
  const held = quarantines.length > 0 && [
    h("h2", "Zones in quarantine"),
    h("p.muted", "A security officer ends a quarantine with ", h("code", "dsictl zone restore ZONE"), "."),
    table(quarantines, {
      Zone: (entry) => entry.zone,
      Nodes: (entry) => [entry.nodes.join(", ") || "All", entry.unconfirmed > 0 && h("small", `not confirmed by ${number(entry.unconfirmed)}`)],
      Since: (entry) => time(entry.since),
      By: (entry) => text(entry.by),
      Reason: (entry) => text(entry.reason),
    }),
  ];
  update(byId("view-nodes"), [held, h("h2", "Nodes"), h("p.muted", `${number(connected)} of ${number(nodes.length)} connected.`), table(nodes, {
    Node: (node) => [node.name, h("small", `SnID ${node.snid}`)],
    State: nodeState,
    Policy: (node) => [node.policy_version || "–", h("small", text(node.mode))],
    Phase: (node) => node.phase,
    Addresses: (node) => text([...node.addresses, ...(node.networks ?? [])].join("\n")),
    Module: (node) => text(node.module_version) || "–",
    "Last seen": (node) => time(node.last_seen),
    Problems: ({ quarantine, certificate_fault: certificate, last_error: error }) =>
      [quarantine && `Quarantined by ${quarantine.by}. ${quarantine.reason}`, certificate, error].map(text),
  })]);
}
