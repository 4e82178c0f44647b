// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
// The side panel: a summary of the map, or the flows of the selected zone or edge with their rules and explanations.

import { query } from "./api.js";
import { OUTSIDE, badge, button, byId, counted, h, isDenial, number, ports, sentence, service, text, time, update } from "./dom.js";
import { focus, select } from "./place.js";

const MAX_EDGES = 50;
const VERDICTS = {
  denied: ["bad", "✕ Denied"],
  "would-deny": ["warning", "! Would be denied"],
  allowed: ["good", "Allowed"],
  closed: ["plain", "Closed port"],
  filtered: ["plain", "Filtered"],
};
const row = (onClick, title, { verdict }, left, right) =>
  button("row", onClick, h("span", h("b", title), badge(...VERDICTS[verdict])), h("span", h("small", left), h("small", right)));
const keyOf = (flow) => JSON.stringify({ ...flow, count: 0, first: 0, last: 0 });

/** The arguments of the last `show`, and what has been loaded for them. */
let view = {};
let loaded = {};
let pending = new AbortController();

/** `next` has `selection`, `seconds`, `edges`, `names`, `activeVersion` and `deniedOnly`. */
export async function show(next) {
  const isSame = JSON.stringify(next.selection) === JSON.stringify(view.selection) && next.seconds === view.seconds;
  view = next;
  if (isSame && loaded.busy) return;
  if (!isSame) {
    pending.abort();
    pending = new AbortController();
    loaded = {};
    byId("details").scrollTop = 0;
  }
  render();
  if (!view.selection) return;

  const { zone, source, target, verdict } = view.selection;
  const noSocket = zone === null || target === null;
  const filter = { seconds: view.seconds, zone, source, target, no_socket: noSocket };
  const [mine, { signal }] = [loaded, pending];
  mine.busy = true;
  try {
    mine.found = await query({ flows: filter }, signal);
    const { flows } = mine.found;
    if (mine.open === undefined && verdict && flows.length) {
      mine.open = keyOf(flows.find((flow) => flow.verdict === verdict) ?? flows[0]);
    }
    mine.problem = null;
    render();
    await explain(mine, signal);
    if (!noSocket) mine.events = await query({ events: filter }, signal);
  } catch (problem) {
    mine.problem = problem.message;
  }
  mine.busy = false;
  render();
}

async function explain(mine, signal) {
  const { open } = mine;
  const flow = mine.found.flows.find((it) => keyOf(it) === open);
  if (!flow) return;
  const answer = await query({ explain: flow }, signal).catch((problem) => ({ problem: problem.message }));
  if (mine.open === open) mine.explanation = answer;
  render();
}

function toggle(key) {
  loaded.open = loaded.open === key ? null : key;
  loaded.explanation = null;
  render();
  explain(loaded, pending.signal);
}

function render() {
  update(byId("details"), view.selection ? details() : summary());
}

const arrow = ({ source, target }) => `${view.names.zone(source)} → ${view.names.zone(target)}`;

function summary() {
  const total = (verdict) => view.edges.reduce((sum, edge) => sum + (edge.verdict === verdict ? edge.count : 0), 0);
  const figure = (verdict, label) => h("div", number(total(verdict)), h("small", label));
  const section = (title, edges, most) => edges.length > 0 && [
    h("h3", title),
    edges.sort((a, b) => b.count - a.count).slice(0, most).map((edge) =>
      row(() => select(edge), arrow(edge), edge, ports(edge), counted(edge.count, "flow"))),
    edges.length > most && h("small", `and ${number(edges.length - most)} more`),
  ];
  return [
    h("h2", "Flows"),
    h("p.muted", "Select a zone or an edge for details."),
    h("div.totals", !view.deniedOnly && figure("allowed", "allowed"), figure("denied", "denied"),
      total("would-deny") > 0 && figure("would-deny", "would be denied")),
    section("Denied", view.edges.filter(isDenial), MAX_EDGES),
    section("Busiest", view.edges.filter((edge) => edge.verdict === "allowed"), 8),
  ];
}

function details() {
  const { selection, names } = view;
  const { found, events, problem } = loaded;
  const isZone = "zone" in selection;
  const zones = isZone ? [selection.zone] : [...new Set([selection.source, selection.target])];
  const held = isZone && names.quarantine(selection.zone);
  const close = button("button", () => select(null), "✕");
  close.ariaLabel = "Close";
  return [
    h("div.title", h("h2", isZone ? names.zone(selection.zone) : arrow(selection)), close),
    isZone && ![OUTSIDE, null].includes(selection.zone) && h("p.muted", `Zone with ScID ${selection.zone % 2 ** 32}`),
    held && h("p.notice.bad", `In quarantine on ${held.nodes.join(", ") || "all nodes"} since `, time(held.since), `, by ${held.by}.`, text(held.reason)),
    isZone && names.fileMode(selection.zone) && h("p.muted", `Access to files: ${names.fileMode(selection.zone)}`),
    h("div.actions", zones.map((zone) => button("button", () => focus({ zone }), `Focus on ${names.zone(zone)}`))),
    problem && h("p.notice.bad", sentence(problem)),
    h("h3", "Flows"),
    !found && !problem && h("p.muted", "Loading…"),
    found?.flows.length === 0 && h("p.muted", "None in this period."),
    found?.flows.map((flow) => flowRow(flow, isZone)),
    found?.omitted > 0 && h("p.notice", `${counted(found.omitted, "more record")} not shown. Use dsictl flows to see them.`),
    events?.length > 0 && [h("h3", "Latest denials"), events.map(eventRow)],
  ];
}

function flowRow(flow, namesZones) {
  const key = keyOf(flow);
  const remote = flow.hosts.length > 0 ? `${flow.hosts.join(", ")} (${flow.address})` : flow.address;
  const place = (scid, snid) => (scid === OUTSIDE ? remote || "outside" : view.names.node(snid || flow.node));
  const what = service(flow.protocol, flow.port) + (flow.reply ? " reply" : "") + (flow.multicast ? " multicast" : "");
  const version = flow.policy_version === view.activeVersion ? "" : ` · policy ${flow.policy_version}`;
  const element = row(() => toggle(key), namesZones ? `${arrow(flow)} · ${what}` : what, flow,
    `${place(flow.source, flow.source_node)} → ${place(flow.target, flow.target_node)}${version}`,
    [flow.count ? counted(flow.count, "flow") : "still active", " · ", time(flow.last)]);
  element.ariaExpanded = loaded.open === key;
  element.dataset.key = key;
  return [element, loaded.open === key && h("div.explanation", explanation(flow, loaded.explanation))];
}

function explanation(flow, answer) {
  if (!answer) return h("h3", "Loading…");
  if (answer.problem) return h("p.notice.bad", sentence(answer.problem));
  const { rule, denial, unavailable } = answer;
  const why = {
    allowed: flow.rule ? "a rule of the policy allows it" : "it is allowed without a rule",
    closed: "no socket listens on this port",
    filtered: "a packet filter dropped it before it reached a socket",
  }[flow.verdict] ?? denial.reason.says;
  const isOlder = flow.policy_version !== view.activeVersion;
  const allowedNow = denial ? denial.now?.allowed : answer.still_allowed;
  const { allow, no_rule: noRule, reason, remark } = denial ?? {};
  return [
    h("h3", "Why"),
    h("p", sentence(why), flow.verdict === "would-deny" && " It was delivered, because the denial is not enforced."),
    reason?.check && h("p", `Check: ${reason.check}.`),
    (remark ?? unavailable) && h("p.muted", sentence(remark ?? unavailable)),
    flow.target !== null && [
      h("h3", "Deciding rule"),
      rule && [h("p", [`Policy ${flow.policy_version}`, rule.file, rule.line && `line ${rule.line}`].filter(Boolean).join(", ")), h("pre.text", rule.text)],
      !rule && h("p", flow.rule ? `Rule ${flow.rule} of policy ${flow.policy_version}.` : `None in policy ${flow.policy_version}.`),
    ],
    typeof allowedNow === "boolean" && (isOlder || allowedNow === isDenial(flow)) && [
      h("h3", "Now"),
      h("p", `The active policy, version ${view.activeVersion}, ${allowedNow ? "allows" : "denies"} it.`),
    ],
    (allow || noRule) && h("h3", "To allow it"),
    allow && [
      h("pre.text", allow.rules.join("\n")),
      allow.remarks.map((it) => h("small", sentence(it))),
      allow.warning && h("p.notice", sentence(allow.warning)),
    ],
    noRule && h("p", `No rule can be proposed: ${noRule}.`),
  ];
}

function eventRow(event) {
  const end = (label, process) => process && text([
    `${label} ${process.comm} (PID ${process.pid})`, process.container,
    process.program || "program not recorded", process.unit, process.user && `user ${process.user}`,
  ].filter(Boolean).join(" · "));
  const zones = event.target === null ? view.names.zone(event.source) : arrow(event);
  return h("div.event",
    h("div.title", text(`${zones} · ${event.access} ${event.path}`.trimEnd()), badge(...VERDICTS[event.verdict])),
    h("small", end("From", event.source_process) || "The sending program was not recorded.", end("To", event.target_process)),
    h("small", time(event.time), " · ", h("code", `dsictl explain ${event.id}`)));
}
