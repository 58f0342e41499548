// Evaluates to a line for each text on the page that is cut off, leaves its box or overlaps another text.
(() => {
  const faults = [];
  const slack = 1.5; // pixels
  const page = document.documentElement;
  for (const box of [page, document.querySelector("main")]) {
    if (box.scrollWidth > box.clientWidth) faults.push(`${box.tagName} is wider than its room`);
  }

  const texts = [];
  const walker = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
  for (let node; (node = walker.nextNode()); ) {
    const box = node.parentElement.closest("td, th, .node, dl div, form, aside, main, body").getBoundingClientRect();
    for (const word of node.data.matchAll(/\S+/g)) {
      const range = new Range();
      range.setStart(node, word.index);
      range.setEnd(node, word.index + word[0].length);
      for (const rect of range.getClientRects()) {
        if (rect.right > Math.min(box.right, page.clientWidth) + slack || rect.left < box.left - slack) {
          faults.push(`${word[0]} leaves its box`);
        }
        texts.push({ word: word[0], rect });
      }
    }
  }

  const shared = (a, b, from, to) => Math.min(a[to], b[to]) - Math.max(a[from], b[from]) > slack;
  texts.forEach((a, i) => {
    for (const b of texts.slice(0, i)) {
      if (shared(a.rect, b.rect, "left", "right") && shared(a.rect, b.rect, "top", "bottom")) {
        faults.push(`${a.word} overlaps ${b.word}`);
      }
    }
  });

  // A cell's label is generated content, which has no rectangles, so a copy of the label is measured.
  for (const cell of document.querySelectorAll("td")) {
    const label = getComputedStyle(cell, "::before");
    if (label.content === "none" || !cell.checkVisibility()) continue;
    const copy = document.body.appendChild(document.createElement("div"));
    copy.textContent = cell.dataset.label;
    const width = getComputedStyle(cell).gridTemplateColumns.split(" ")[0];
    Object.assign(copy.style, { font: label.font, whiteSpace: label.whiteSpace, width });
    if (copy.scrollWidth > copy.clientWidth) faults.push(`the label ${cell.dataset.label} overlaps its value`);
    copy.remove();
  }
  return [...new Set(faults)].join("\n");
})();
