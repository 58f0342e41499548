// Colors the diagram: which processes run, and which of them the followed events have passed through.

function publisher(event) {
  if (event.from !== "shipping") return "relay";
  return event.row.endsWith("worker") ? "worker" : "poller";
}

// While the server does not respond, nothing is known about the processes, so no node has a state.
export function renderDiagram({ running = {}, faults, trace }, { alerts, followed, online }) {
  const path = (trace?.events ?? []).filter((e) => e.id === followed || e.order === followed).flatMap((e) => [
    ...(e.from ? [e.from, `${e.from}-db`] : []),
    ...(e.records ? ["kafka", e.from && publisher(e)] : []),
    ...(e.processed ? [e.to, `${e.to}-db`] : []),
  ]);
  for (const node of document.querySelectorAll("#diagram .node")) {
    const name = node.id.replace("node-", "");
    const halted = alerts.some((alert) => alert.service === name && alert.name === "Halted");
    const fault = halted ? "halted" : faults?.[name];
    node.hidden = node.classList.contains("guest") && !(name in running);
    node.dataset.fault = fault ?? "";
    node.classList.toggle("faulty", online && Boolean(fault));
    node.classList.toggle("up", online && running[name] === true && !fault);
    node.classList.toggle("down", online && running[name] === false);
    node.classList.toggle("followed", path.includes(name));
  }
}
