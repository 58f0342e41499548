package main

import (
	"strings"
	"testing"

	"outbox-relay/internal/app/preflight"
)

func TestCheckReportEscapesControlCharacters(t *testing.T) {
	t.Parallel()
	const text = "a\x1b[2J\nforged"
	var b strings.Builder
	item := preflight.Item{Area: text, Name: text, Detail: text, Remedy: text, Commands: []string{text}}
	if err := printReport(&b, &preflight.Report{Items: []preflight.Item{item}}, reportView{}); err != nil {
		t.Fatal(err)
	}
	if got := b.String(); strings.Count(got, `a\x1b[2J`) != 5 || strings.Contains(got, "\nforged") {
		t.Errorf("got %q", got)
	}
}
