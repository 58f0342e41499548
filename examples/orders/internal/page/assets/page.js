// Owns the page's state. It polls the server, acts on clicks, and has the other modules show the result.

import { get, post } from "./api.js";
import { renderDiagram } from "./diagram.js";
import { $, element, onPress, replace, setText } from "./dom.js";
import { renderForm, setUpForm } from "./form.js";
import { listScenarios, renderScenario, titleOf } from "./scenario.js";
import { renderTables } from "./tables.js";

const title = document.title;
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

let state = {}; // the latest response to api/state
let alerts = [];
let online = true; // whether the latest request for the state got a response
let updated; // when the figures were read
let followed = ""; // an order id or an event id
let clicks = 0; // a state requested before the latest click is outdated
let posting; // the request of the latest click

function renderStaleness() {
  const unreadable = state.traceError && `The databases cannot be read: ${state.traceError}.`;
  const cause = online ? unreadable : "The shop does not respond.";
  const age = updated ? ` These figures are from ${updated.toLocaleString()}.` : "";
  setText($("offline"), cause ? cause + age : "");
  $("offline").hidden = !cause;
  document.body.classList.toggle("stale", Boolean(cause));
  document.title = online ? title : `No response · ${title}`;
}

function render() {
  const allowed = (online && state.allowed) || [];
  renderStaleness();
  renderScenario(state, online);
  renderForm(allowed.includes("place"), online);
  renderDiagram(state, { alerts, followed, online });
  renderTables(state, { allowed, followed });
  setText($("since"), state.scenario ? `Since the start of “${titleOf(state.scenario)}”` : "Since the shop started");
  setText($("transcript"), state.trace?.transcript ?? "");
  replace($("alerts"), alerts.map((a) =>
    element("p", {}, element("b", {}, `⚠ ${a.name}`), ` on ${a.service}: ${a.summary}`)));
}

// Shows the expected state at once, so that a second click cannot repeat the request.
function control(path, expected) {
  state = { ...state, ...expected, allowed: [] };
  setText($("problem"), "");
  setText($("refusal"), "");
  render();
  clicks++;
  posting = Promise.resolve(posting).then(() => post(path)).catch((error) => {
    if (online) setText($("problem"), `Request failed: ${error.message}`);
  });
}

function advance(how) {
  const scenario = $("scenario").value;
  const continues = state.scenario === scenario && state.phase === "paused";
  control(`scenarios/${scenario}/${how}`, { scenario, phase: "running", ...(!continues && { done: 0, trace: null }) });
}

function follow(id) {
  followed = id;
  render();
}

function onTableClick({ target }) {
  const { follow: id, operation, order } = target.dataset;
  if (id !== undefined) follow(id === followed ? "" : id);
  if (!operation) return;
  setText($("refusal"), "");
  post(`orders/${encodeURIComponent(order)}/${operation}`).catch((error) => {
    setText($("refusal"), `${target.textContent} failed: ${error.message}`);
  });
}

async function refresh() {
  const seen = clicks;
  await posting;
  if (!$("scenario").length) listScenarios(await get("scenarios"));
  const next = await get("state");
  if (!online) setText($("problem"), "");
  online = true;
  if (seen !== clicks) return;

  if (next.scenario && next.scenario !== state.scenario) $("scenario").value = next.scenario;
  if (next.traceError) next.trace = state.trace;
  else updated = new Date();
  state = next;
}

async function watchState() {
  for (;;) {
    const began = performance.now();
    await refresh().catch(() => (online = false));
    render();
    const pause = Math.min(300 + 3 * (performance.now() - began), 5000); // counting a large backlog keeps MySQL busy
    await sleep(online ? pause : 1000);
  }
}

// A failed request keeps the known alerts, because nothing says that they were resolved.
async function watchAlerts() {
  for (;;) {
    alerts = await get("alerts").then((list) => list ?? [], () => alerts);
    await sleep(1500);
  }
}

$("scenario").onchange = render;
onPress($("run"), () => advance("run"));
onPress($("step"), () => advance("step"));
onPress($("stop"), () => control("stop", { phase: "stopping" }));
document.querySelector("main").onclick = onTableClick;
setUpForm(follow);
watchState();
watchAlerts();
