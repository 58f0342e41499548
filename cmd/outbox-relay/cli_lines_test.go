package main

import (
	"strings"
	"testing"
)

func TestNoLineBreaksInsideASetting(t *testing.T) {
	t.Parallel()
	for _, setting := range []string{"action: delete", "source.on_gap: skip", "retention: 7d", "null_key: allow"} {
		for words := range 40 {
			text := strings.Repeat("so ", words) + "although " + setting + strings.Repeat(" then", 30)
			if got := strings.Join(reportView{narrow: true}.lines(text), "\n"); !strings.Contains(got, setting) {
				t.Fatalf("%q is split:\n%s", setting, got)
			}
		}
	}
}
