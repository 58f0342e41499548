// @ts-check
// Keeps the page current by fetching it again. The server renders and escapes everything.

const intervalMs = 2000;
const timeoutMs = 10000;
const offline = /** @type {HTMLElement} */ (document.querySelector("#offline"));
let updated = new Date();

/**
 * Makes shown equal to fresh. Unchanged nodes stay, so that a selected command or a focused link survives.
 * @param {ChildNode} shown
 * @param {ChildNode} fresh
 * @returns {void}
 */
function patch(shown, fresh) {
  if (!shown.cloneNode().isEqualNode(fresh.cloneNode()) || shown.childNodes.length !== fresh.childNodes.length) {
    shown.replaceWith(fresh);
    return;
  }
  Array.from(fresh.childNodes).forEach((child, i) => patch(shown.childNodes[i], child));
}

/** @returns {Promise<void>} */
async function refresh() {
  try {
    const response = await fetch(location.href, { signal: AbortSignal.timeout(timeoutMs) });
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    const shown = document.querySelector("main");
    const fresh = page.querySelector("#offline + main");
    if (!response.ok || !shown || !fresh) throw new Error("not the status page");
    patch(shown, fresh);
    document.title = page.title;
    updated = new Date();
    offline.hidden = true;
  } catch {
    document.title = "No response · outbox-relay";
    offline.textContent = `The relay does not respond. These figures are from ${updated.toLocaleString()}.`;
    offline.hidden = false;
  }
  setTimeout(refresh, intervalMs);
}

setTimeout(refresh, intervalMs);
