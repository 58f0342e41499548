// The form with which a person places an order.

import { post } from "./api.js";
import { $, enable, setText } from "./dom.js";

// The Idempotency-Key changes only with the order. If a response is lost, pressing the button again is therefore safe.
let key = crypto.randomUUID();
let sending = false;

function report(text, className = "") {
  $("placed").className = className;
  setText($("placed"), text);
}

// onPlaced receives the id of each new order.
export function setUpForm(onPlaced) {
  $("order").oninput = () => (key = crypto.randomUUID());
  $("order").onsubmit = async (event) => {
    event.preventDefault();
    if (sending || $("place").ariaDisabled === "true") return;
    const { sku, quantity, card, address } = Object.fromEntries(new FormData($("order")));
    const order = { items: [{ sku, quantity: Number(quantity) }], card, address };

    sending = true;
    report("Sending…");
    try {
      const { id } = await post("orders", order, { "Idempotency-Key": key });
      key = crypto.randomUUID();
      report(`Order …${id.slice(-8)} was accepted.`);
      onPlaced(id);
    } catch (error) {
      report(`Ordering failed: ${error.message}`, "bad");
    }
    sending = false;
  };
}

export function renderForm(allowed, online) {
  enable($("place"), allowed && online);
  $("closed").hidden = allowed || !online;
  if (!allowed) report("");
}
