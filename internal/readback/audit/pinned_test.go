package audit

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"outbox-relay/internal/testkit/pinned"
)

func TestPinnedState(t *testing.T) {
	t.Parallel()
	pinned.JSON(t, pinned.Filled[storedState](), `
		{"since":"1970-01-01T00:00:01Z","through":"1970-01-01T00:00:02Z","passes":3,
		"unbegun":"1970-01-01T00:00:04Z","position":"","columns":5,"tables":{"s6":{"column":"s7","after":"s8",
		"type":"s9","stamp":"s10","key":"s11","failed":"s12","rest":"s13","away":"1970-01-01T00:00:14Z",
		"away_from":"","skipped":["s15"],"renamed":true}},"switched":true,"catch_up":"","unwalked":["s16"],
		"rules":{"s17":{"route":"s18","content":"s19"}},"goals":[{"at":"1970-01-01T00:00:20Z",
		"through":"1970-01-01T00:00:21Z","position":"","executed":"","tables":{"s22":{"column":"s23","after":"s24",
		"type":"s25","stamp":"s26","key":"s27","failed":"s28","rest":"s29","away":"1970-01-01T00:00:30Z",
		"away_from":"","skipped":["s31"],"renamed":true}}}],"replaced":"1970-01-01T00:00:32Z",
		"dismissed":{"from":"1970-01-01T00:00:33Z","at":"1970-01-01T00:00:34Z"},"checked":35,"repaired":36,
		"unknown":{"rows":37,"why":"s38","from":"1970-01-01T00:00:39Z","at":"1970-01-01T00:00:40Z",
		"unread_parts":41},"missing":42,"repair_stopped":"s43","holes":{"s44":"s45"},"lost_holes":46,"rests":true,
		"skips":"s47","skips_are_cut":true}`)
	pinned.JSON(t, []any{storedState{}, cursor{}, Fingerprint{}, passTarget{}, dismissal{}, unknownRows{}}, `
		[{},{"column":"","after":""},{"route":"","content":""},{"at":"0001-01-01T00:00:00Z",
		"through":"0001-01-01T00:00:00Z"},{"at":"0001-01-01T00:00:00Z"},{"rows":0,"why":"",
		"from":"0001-01-01T00:00:00Z","at":"0001-01-01T00:00:00Z"}]`)
}

// Releases up to 0.11.0 also store the key "matches", which nothing uses.
func TestTheStateOfAnEarlierReleaseOpensWhole(t *testing.T) {
	t.Parallel()
	const stored = `
		{"since":"1970-01-01T00:00:01Z","through":"1970-01-01T00:00:02Z","passes":3,
		"unbegun":"1970-01-01T00:00:04Z","position":"","columns":5,"tables":{"s6":{"column":"s7","after":"s8",
		"type":"s9","stamp":"s10","key":"s11","failed":"s12","rest":"s13","away":"1970-01-01T00:00:14Z",
		"away_from":"","skipped":["s15"],"renamed":true}},"switched":true,"catch_up":"","unwalked":["s16"],
		"rules":{"s17":{"route":"s18","content":"s19","matches":["s20"]}},"goals":[{"at":"1970-01-01T00:00:21Z",
		"through":"1970-01-01T00:00:22Z","position":"","executed":"","tables":{"s23":{"column":"s24","after":"s25",
		"type":"s26","stamp":"s27","key":"s28","failed":"s29","rest":"s30","away":"1970-01-01T00:00:31Z",
		"away_from":"","skipped":["s32"],"renamed":true}}}],"replaced":"1970-01-01T00:00:33Z",
		"dismissed":{"from":"1970-01-01T00:00:34Z","at":"1970-01-01T00:00:35Z"},"checked":36,"repaired":37,
		"unknown":{"rows":38,"why":"s39","from":"1970-01-01T00:00:40Z","at":"1970-01-01T00:00:41Z",
		"unread_parts":42},"missing":43,"repair_stopped":"s44","holes":{"s45":"s46"},"lost_holes":47,"rests":true,
		"skips":"s48","skips_are_cut":true}`
	var s storedState
	if err := json.Unmarshal([]byte(stored), &s); err != nil {
		t.Fatal(err)
	}
	pinned.JSON(t, s, strings.Replace(stored, `,"matches":["s20"]`, "", 1))
}

func TestPinnedIDGapsAndSkips(t *testing.T) {
	t.Parallel()
	gaps := []idRange{{from: 5, to: 5, hasRow: true}, {from: 10, to: 25, hasRow: true}}
	var skips skippedRows
	skips.add("a:7#1", time.Unix(1, 0))
	skips.add("a:9#2", time.Unix(1, 0))
	pinned.JSON(t, encodeState(state{Cursors: map[string]*cursor{"shop.outbox": {idGaps: gaps}}}, &skips), `
		{"tables":{"shop.outbox":{"column":"","after":""}},"holes":{"shop.outbox":"5+0 10+15"}}`)
}

func TestPinnedUnknownRowsID(t *testing.T) {
	t.Parallel()
	u := unknownRows{Rows: 12, From: time.Unix(1_700_000_000, 0)}
	if got, want := u.id(), "713d5cd3"; got != want {
		t.Errorf("the id is %v, want %v", got, want)
	}
}
