package main

import (
	"slices"
	"testing"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/status"
)

func TestCheckNamesWhatHoldsUpTheRunningRelay(t *testing.T) {
	t.Parallel()
	stall := problem.Problem{What: "topic invoice does not exist", Blocks: true}
	minor := problem.Problem{What: "the audit is behind"}
	for _, c := range []struct {
		name   string
		status status.Status
		want   []string
	}{
		{"no problem", status.Status{}, nil},
		{"rows still flow", status.Status{Problems: []problem.Problem{minor}}, nil},
		{
			"stalled topic",
			status.Status{Problems: []problem.Problem{minor, stall}},
			[]string{"warning publishing: topic invoice does not exist"},
		},
		{
			"halt",
			status.Status{Halt: &status.Halt{Message: "row 5 is too large"}, Problems: []problem.Problem{stall}},
			[]string{"warning halted: row 5 is too large"},
		},
	} {
		var got []string
		for _, item := range stopItems(&c.status) {
			got = append(got, string(item.State)+" "+item.Name+": "+item.Detail)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}
