// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
// The lists of nodes, alarms and policy versions.

import { badge, byId, h, number, text, time, update } from "./dom.js";

const SEVERITIES = [["plain", "Unknown"], ["plain", "Low"], ["warning", "Medium"], ["bad", "High"], ["bad", "Critical"]];

/** `columns` maps each heading to the function that makes its cell. `rows` is null if they could not be fetched. */
function list(view, title, hint, rows, columns) {
  const cells = Object.values(columns);
  update(byId(`view-${view}`), [
    h("h2", title),
    h("p.muted", rows ? hint : "Not available."),
    rows?.length > 0 && h("table",
      h("thead", h("tr", Object.keys(columns).map((heading) => h("th", heading)))),
      h("tbody", rows.map((row) => h("tr", cells.map((cell) => h("td", cell(row))))))),
  ], true);
}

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

export function showLists({ nodes, alarms, policies, policy_version: active }, names) {
  const connected = nodes.filter((node) => node.connected).length;
  count("nodes", connected < nodes.length ? `${connected}/${nodes.length}` : nodes.length, connected < nodes.length);
  list("nodes", "Nodes", `${number(connected)} of ${number(nodes.length)} connected.`, nodes, {
    Node: (node) => [node.name, h("small", `SnID ${node.snid}`)],
    State: nodeState,
    Policy: (node) => [node.policy_version || "–", h("small", text(node.mode))],
    Phase: (node) => node.phase,
    Addresses: (node) => text([...node.addresses, ...(node.networks ?? [])].join("\n")),
    Module: (node) => text(node.module_version) || "–",
    "Last seen": (node) => time(node.last_seen),
    Problems: ({ quarantine, certificate_fault: certificate, last_error: error }) =>
      [quarantine && `Quarantined by ${quarantine.by}. ${quarantine.reason}`, certificate, error].map(text),
  });

  const isOpen = (alarm) => !alarm.acknowledged_by;
  const open = alarms?.filter(isOpen).length ?? 0;
  count("alarms", open || "", true);
  alarms?.sort((a, b) => isOpen(b) - isOpen(a) || b.severity - a.severity || b.last - a.last);
  list("alarms", "Alarms", open ? [`${number(open)} open. Acknowledge them with `, h("code", "dsictl alarms"), "."] : "None is open.", alarms, {
    Severity: (alarm) => badge(...(SEVERITIES[alarm.severity] ?? SEVERITIES[0])),
    Alarm: (alarm) => [
      text(alarm.summary),
      h("small", text([alarm.kind, alarm.id, alarm.submitted_by && `from ${alarm.submitted_by}`].filter(Boolean).join(" · "))),
    ],
    Subject: ({ scid, snid, address, authenticated }) => [
      text([scid && names.zone(scid), snid && names.node(snid), address].filter(Boolean).join(", ")),
      !authenticated && h("small", "not authenticated"),
    ],
    Count: (alarm) => number(alarm.count),
    Last: (alarm) => time(alarm.last),
    State: (alarm) => (isOpen(alarm) ? "Open" : [`Acknowledged by ${alarm.acknowledged_by}`, h("small", text(alarm.comment))]),
  });

  list("policies", "Policy history", policies?.length ? "The stored versions, newest first." : "No policy has been applied.", policies, {
    Version: (policy) => [policy.version, " ", policy.version === active && badge("good", "Active"), h("small", text(policy.version_label))],
    Mode: (policy) => policy.mode,
    Rules: (policy) => number(policy.rules),
    Applied: (policy) => time(policy.applied),
    By: (policy) => text(policy.applied_by),
    State: (policy) => policy.state,
    Comment: (policy) => text(policy.comment),
  });
}
