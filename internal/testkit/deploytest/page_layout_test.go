package deploytest

import (
	"fmt"
	"strconv"
	"testing"

	"outbox-relay/internal/testkit/browser"
)

// layoutFaults lists the text that is cut off or overlaps other text, and the words of topic names that are broken.
const layoutFaults = `(() => {
	const faults = [], lines = [], texts = document.createTreeWalker(document.querySelector("main"), NodeFilter.SHOW_TEXT);
	for (let text; text = texts.nextNode();) {
		if (!text.data.trim()) continue;
		const range = document.createRange(), frame = text.parentElement.closest("section, main").getBoundingClientRect();
		range.selectNodeContents(text);
		const own = [...range.getClientRects()].filter(r => r.width > 0);
		if (own.some(r => r.left < frame.left || r.right > Math.min(frame.right, innerWidth))) {
			faults.push("cut off: " + text.data);
		}
		const overlaps = (a, b) => Math.min(a.right, b.right) - Math.max(a.left, b.left) > 1 &&
			Math.min(a.bottom, b.bottom) - Math.max(a.top, b.top) > 3;
		if (own.some(a => lines.some(b => overlaps(a, b)))) faults.push("overlaps: " + text.data);
		lines.push(...own);

		const hasNames = text.parentElement.matches("#topics th, .notice :is(p, li)");
		for (const word of hasNames ? text.data.matchAll(/[a-z0-9]+/g) : []) {
			range.setStart(text, word.index);
			range.setEnd(text, word.index + word[0].length);
			if (range.getClientRects().length > 1) faults.push("broken: " + word[0]);
		}
	}
	return faults.join("\n");
})()`

// checkLayout checks the open page at the widths of a phone, a tablet and two screens, and takes a screenshot of each.
func checkLayout(t *testing.T, b *browser.Browser, view string) {
	t.Helper()
	for _, width := range []int{360, 800, 1100, 1400} {
		b.Emulate(width, 1000, "light")
		height, err := strconv.Atoi(b.Eval("document.documentElement.scrollHeight"))
		must(t, err)
		b.Emulate(width, height, "light")

		if faults := b.Eval("%s", layoutFaults); faults != "" {
			t.Errorf("the view %s at %d px:\n%s", view, width, faults)
		}
		b.Screenshot(fmt.Sprintf("%s-%d", view, width))
	}
}
