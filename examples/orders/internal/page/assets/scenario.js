// Shows the chosen scenario, its progress and its controls.

import { $, element, enable, replace, setText } from "./dom.js";

let scenarios = [];

export function listScenarios(list) {
  scenarios = list;
  $("scenario").replaceChildren(...list.map((s) => element("option", { value: s.name }, s.title)));
}

export const titleOf = (name) => scenarios.find((s) => s.name === name)?.title;

function statusOf({ phase, done, error }) {
  return {
    running: "Running…",
    paused: `Paused after step ${done}`,
    passed: "Passed",
    failed: `Failed: ${error}`,
    stopping: "Stopping…",
    stopped: "Stopped. The shop is running normally again.",
  }[phase] ?? "Ready";
}

export function renderScenario(state, online) {
  const chosen = scenarios.find((s) => s.name === $("scenario").value);
  const progress = state.scenario === chosen?.name ? state : { done: 0 };
  const current = { failed: "failed", stopping: "", stopped: "" }[progress.phase] ?? "next";
  replace($("steps"), (chosen?.steps ?? []).map((step, i) =>
    element("li", { className: i < progress.done ? "done" : i === progress.done ? current : "" }, step.text)));
  const anotherIsOpen = progress !== state && ["paused", "failed"].includes(state.phase);
  const status = anotherIsOpen ?
    `“${titleOf(state.scenario)}” has not ended. Stop it to place orders.` : statusOf(progress);
  setText($("status"), online ? status : "No response from the shop");

  const busy = ["running", "stopping"].includes(state.phase);
  $("scenario").disabled = busy;
  enable($("run"), online && !busy);
  enable($("step"), online && !busy);
  enable($("stop"), online && ["running", "paused", "failed"].includes(state.phase));
}
