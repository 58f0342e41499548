package main

import (
	"fmt"
	"testing"
)

func TestAWarningsRemedyIsLabelled(t *testing.T) {
	t.Parallel()
	for warning, want := range map[string]string{
		"it is full; rows wait; raise the limit": "[warning]it is full; rows wait[  fix]raise the limit",
		"it is full; rows wait":                  "[warning]it is full; rows wait",
		`a status is "a; set b"`:                 `[warning]a status is "a; set b"`,
	} {
		got := ""
		printWarning(func(label, format string, args ...any) {
			got += "[" + label + "]" + fmt.Sprintf(format, args...)
		}, warning)
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
