// Shows the counters and the tables. The buttons in the tables only describe their action, and page.js performs it.

import { $, element, replace, setText } from "./dom.js";

const shorten = (id) => (id.length > 10 ? `…${id.slice(-8)}` : id);
const lines = (list) => list?.join("\n") || "–";
const marked = (text, bad) => element("div", { className: bad ? "bad" : "" }, text);
const isFailure = (state) => ["FAILED", "COMPENSATION_FAILED"].includes(state);

function button(properties, data, text) {
  const node = element("button", properties, text);
  Object.assign(node.dataset, data);
  return node;
}

// The row begins with a button for each id. The last id identifies the row.
function row(ids, cells, followed) {
  const buttons = ids.map((id) => {
    const data = { follow: id, key: `${ids.at(-1)} ${id}` };
    return button({ title: id, ariaPressed: String(id === followed) }, data, shorten(id));
  });
  const className = ids.includes(followed) ? "followed" : "";
  return element("tr", { className }, ...[...buttons, ...cells].map((cell) => element("td", {}, cell)));
}

// On a narrow screen each cell shows its column's name.
function fill(id, rows) {
  const names = [...$(id).parentNode.tHead.rows[0].cells].map((cell) => cell.textContent);
  for (const { cells } of rows) names.forEach((name, i) => (cells[i].dataset.label = name));
  replace($(id), rows);
}

function sagaCell(order, allowed) {
  const cell = element("div", {}, marked(order.saga || "–", isFailure(order.saga)));
  const offer = (operation, label) => {
    if (!allowed.includes(operation)) return;
    const data = { operation, order: order.id, key: `${order.id} ${operation}`, fallback: `${order.id} ${order.id}` };
    cell.append(button({ className: `operation ${operation}` }, data, label));
  };
  if (order.saga === "RUNNING") offer("cancel", "Cancel");
  if (order.steps?.some((step) => step.action === "ChargePayment" && step.state === "COMPENSATION_FAILED")) {
    offer("resolve", "Refund by hand and resolve");
  }
  return cell;
}

function stepsCell({ steps }) {
  if (!steps) return "–";
  return element("div", {}, ...steps.map(({ action, state, note }) =>
    marked(`${action}: ${state}${note && ` (${note})`}`, isFailure(state) || note)));
}

function renderCounters({ counts, kafkaDown }) {
  for (const counter of document.querySelectorAll("dd")) {
    const unknown = kafkaDown && counter.id === "deliveries";
    setText(counter, unknown ? "unknown" : counts?.[counter.id].toLocaleString("en") ?? "–");
  }
  $("deadLetters").className = counts?.deadLetters ? "bad" : "";
}

function renderGroups(groups, running = {}) {
  $("groups").parentNode.hidden = !groups || !["reports", "shipping-2"].some((name) => name in running);
  fill("groups", (groups ?? []).map((g) => row([], [
    g.name, g.topic, g.members?.join(" + ") || "–", g.committed.toLocaleString("en"),
    marked((g.end - g.committed).toLocaleString("en"), g.end > g.committed),
  ])));
}

function renderEvents(events, followed) {
  fill("trace", events.map((e) => row([e.order, e.id], [
    marked(e.refusal ? `${e.type}\n${e.refusal}` : e.type, e.refusal),
    e.from || "none",
    e.row || "–",
    lines(e.records?.map((r) => `${e.topic} /\u00a0${r.partition}\u00a0@\u00a0${r.offset}`)),
    lines(e.records?.map((r) => `${e.to}, offset ${r.committed ? "committed" : "pending"}`)),
    e.deadLetter ? marked(`dead letter: ${e.deadLetter}`, true) : e.processed ? "✓\u00a0once" : "–",
  ], followed)));
}

// The spans are those of the order that is followed, or else those of the newest order.
function renderSpans(orders, events, followed) {
  const id = events.find((e) => e.id === followed)?.order ?? followed;
  const order = orders.find((o) => o.id === id) ?? orders[0];
  const unsampled = order && !order.spans ? "; there are none unless its request had a sampled traceparent" : "";
  setText($("traced"), order ? `of order ${shorten(order.id)}${unsampled}` : "of an order");
  fill("spans", (order?.spans ?? []).map((s) => row([], [
    s.service, marked(s.failed ? `${s.name} (failed)` : s.name, s.failed), s.parent || "–",
    `${s.start}\u00a0ms`, `${s.duration}\u00a0ms`,
  ])));
}

export function renderTables({ trace, running }, { allowed, followed }) {
  const [orders, events] = [trace?.orders ?? [], trace?.events ?? []];
  renderCounters(trace ?? {});
  fill("orders", orders.map((o) =>
    row([o.id], [o.status, sagaCell(o, allowed), stepsCell(o), o.effects || "–"], followed)));
  renderGroups(trace?.groups, running);
  renderEvents(events, followed);
  renderSpans(orders, events, followed);
}
