//tier:long

package e2e_test

import (
	"testing"

	"outbox-relay/internal/testkit/e2e"
)

func TestCheckSaysWhatMarksAddToTheBinlog(t *testing.T) {
	inBothModes(t, func(t *testing.T, polls bool) {
		s, _ := newPlainSite(t, e2e.SiteOptions{}, polls, serialKey+", body TEXT", idHeader+marks)
		s.exec("INSERT INTO plain_1 (k, v, body) VALUES ('k', 'a', REPEAT('x', 3970))")
		s.run()
		s.awaitPlain(1, "status = 'PUBLISHED'")
		const want = "adds about 8.0 kB to the binlog (after_publish.minimal_row_image"
		commandSays(t, s.relay, 0, want, "check", "--json")
	})
}
