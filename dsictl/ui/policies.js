// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
// The policy history with what a version changed, and the chains between two zones.

import { query } from "./api.js";
import { badge, button, byId, counted, h, number, sentence, table, text, time, update } from "./dom.js";
import { go, place } from "./place.js";

/** Shows the answer to a query in an element, and asks again only if the query or the policy version has changed. */
async function answer(element, request, version, render) {
  const key = JSON.stringify([request, version]);
  if (element.dataset.key === key) return;
  element.dataset.key = key;
  update(element, request && h("p.muted", "Loading…"));
  if (!request) return;
  const result = await query(request).catch((problem) => problem);
  if (element.dataset.key !== key) return;
  const failed = result instanceof Error;
  if (failed && result.kind !== "failed") delete element.dataset.key;
  update(element, failed ? h("p.notice.bad.text", sentence(result.message)) : render(result));
}

export function showPolicies({ policies, policy_version: active, limited_to: limit }) {
  const chosen = Number(place().version);
  const earlier = (version) => limit.length === 0 && policies?.find((policy) => policy.version < version && !policy.unused)?.version;
  const link = ({ version }) => {
    const element = button("link", () => go({ version: version !== chosen && version }), version);
    element.ariaExpanded = version === chosen;
    return earlier(version) ? element : version;
  };
  const hint = `The stored versions, newest first.${limit.length === 0 ? " Select one to see what it changed." : ""}`;
  byId("history-hint").textContent = !policies ? "Not available." : policies.length ? hint : "No policy has been applied.";
  update(byId("history"), table(policies, {
    Version: (policy) => [link(policy), " ", policy.version === active && badge("good", "Active"), h("small", text(policy.version_label))],
    Mode: (policy) => policy.mode,
    ...(limit.length === 0 && { Rules: (policy) => number(policy.rules) }),
    Applied: (policy) => time(policy.applied),
    By: (policy) => text(policy.applied_by),
    State: (policy) => policy.state,
    Comment: (policy) => text(policy.comment),
  }));
  const before = earlier(chosen);
  answer(byId("changes"), before ? { diff: { before, after: chosen } } : null, null,
    (diff) => [h("h3", `From version ${before} to ${chosen}`), h("pre.text", diff)]);
}

export function showReach({ policy_version: active }) {
  const { from, to } = place();
  answer(byId("chains"), from && to ? { reach: { from, to } } : null, active, ({ chains, more, mode }) => [
    mode !== "enforcing" && h("p.notice", `The policy is ${mode}, so it does not enforce these limits.`),
    h("p", chains.length === 0 ? `No chain leads from ${from} to ${to} under policy ${active}.`
      : `${more ? "The shortest " : ""}${counted(chains.length, "chain")} from ${from} to ${to} under policy ${active}.`),
    chains.map(({ zones, steps }) => h("section.chain",
      h("b", zones.join(" → ")),
      steps.map((step) => step.ways.map((way) => text(`${step.from} → ${step.to}: ${way.text}`))))),
  ]);
}
