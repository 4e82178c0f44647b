// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
// The list of alarms, each with its next step.

import { badge, byId, h, number, table, text, time, update } from "./dom.js";
import { isFormer } from "./names.js";

const SEVERITIES = [["plain", "Unknown"], ["plain", "Low"], ["warning", "Medium"], ["bad", "High"], ["bad", "Critical"]];

/** The command that shows the cause, by the start of the alarm's kind. */
const COMMANDS = {
  "address-": "node address ls NODE", "administrator-": "admin list", "disk-": "server list", "duplicate-": "journal ls",
  "join-": "pool list", "outside-": "status", "path-": "status", "pool-": "pool list", "recovery-": "journal ls",
  "rotation-": "node list", "server-": "server list", stranded: "status", "token-": "pool list",
};

export const isOpen = (alarm) => !alarm.acknowledged_by;
const step = (label, command) => h("small", `${label} `, h("code", `dsictl ${command}`));

function nextSteps({ id, kind, zone, snid, submitted_by: detector }, names, isLimited) {
  const command = !detector && !isLimited && Object.entries(COMMANDS).find(([start]) => kind.startsWith(start))?.[1];
  const name = zone > 2 && !isFormer(zone) && names.zone(zone);
  const inZone = name && name !== "outside" && !name.includes(" ");
  let steps = step("Look:", "audit ls --since 1h");
  if (command) steps = step("Look:", command);
  else if (inZone) steps = [step("Look:", `audit ls --zone ${name}`), step("Cut off:", `zone quarantine ${name} --reason "alarm ${id}"`)];
  else if (snid && !zone && !detector && !kind.includes("-label") && !kind.includes("-burst")) steps = step(`On ${names.node(snid)}:`, "doctor");
  return [steps, !isLimited && step("Acknowledge:", `alarms ack ${id}`)];
}

export function showAlarms({ alarms, limited_to: limit }, names) {
  const open = alarms?.filter(isOpen).length;
  alarms?.sort((a, b) => isOpen(b) - isOpen(a) || b.severity - a.severity || b.last - a.last);
  update(byId("view-alarms"), [
    h("h2", "Alarms"),
    h("p.muted", !alarms ? "Not available." : open ? `${number(open)} open.` : "None is open."),
    table(alarms, {
      Severity: (alarm) => badge(...(SEVERITIES[alarm.severity] ?? SEVERITIES[0])),
      Alarm: (alarm) => [
        text(alarm.summary),
        h("small", text([alarm.kind, alarm.id, alarm.submitted_by && `from ${alarm.submitted_by}`].filter(Boolean).join(" · "))),
      ],
      Subject: ({ zone, snid, address, authenticated }) => [
        text([zone && names.zone(zone), snid && names.node(snid), address].filter(Boolean).join(", ")),
        !authenticated && h("small", "not authenticated"),
      ],
      Count: (alarm) => number(alarm.count),
      Last: (alarm) => time(alarm.last),
      State: (alarm) => (isOpen(alarm)
        ? ["Open", nextSteps(alarm, names, limit.length > 0)]
        : [`Acknowledged by ${alarm.acknowledged_by}`, h("small", text(alarm.comment))]),
    }),
  ]);
}
