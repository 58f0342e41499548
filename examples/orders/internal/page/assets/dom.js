// Builds elements, and puts them on the page without disturbing the person who is using it.

export const $ = (id) => document.getElementById(id);

// Strings become text nodes, so nothing from the databases is parsed as HTML.
export function element(tag, properties, ...children) {
  const node = Object.assign(document.createElement(tag), properties);
  node.append(...children);
  return node;
}

// Writing the same text again would clear a selection, and make a screen reader repeat the text.
export function setText(node, text) {
  if (node.textContent !== text) node.textContent = text;
}

// A button with the attribute "disabled" loses the focus, so buttons are only marked, and onPress ignores them.
export function enable(button, enabled) {
  button.ariaDisabled = String(!enabled);
}

export function onPress(button, action) {
  button.onclick = () => button.ariaDisabled === "true" || action();
}

// Makes fresh the children of parent. Unchanged children stay. If the focused element is replaced, the focus moves to
// the new element with the same data-key, or else to the one whose key is in its data-fallback.
export function replace(parent, fresh) {
  const focused = parent.contains(document.activeElement) ? document.activeElement : null;

  const unused = new Set(parent.children);
  const wanted = fresh.map((node) => {
    const same = [...unused].find((shown) => shown.isEqualNode(node));
    unused.delete(same);
    return same ?? node;
  });
  for (const node of unused) node.remove();
  wanted.forEach((node, i) => {
    if (parent.children[i] !== node) parent.insertBefore(node, parent.children[i] ?? null);
  });

  if (!focused || focused === document.activeElement) return;
  const withKey = (key) => [...parent.querySelectorAll("[data-key]")].find((node) => node.dataset.key === key);
  (withKey(focused.dataset.key) ?? withKey(focused.dataset.fallback))?.focus({ preventScroll: true });
}
