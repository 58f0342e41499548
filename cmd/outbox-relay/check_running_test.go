package main

import (
	"slices"
	"testing"

	"outbox-relay/internal/problem"
	"outbox-relay/relay"
)

func TestCheckNamesWhatHoldsUpTheRunningRelay(t *testing.T) {
	t.Parallel()
	stall := problem.Problem{What: "topic invoice does not exist", Blocks: true}
	minor := problem.Problem{What: "the audit is behind"}
	for _, c := range []struct {
		name   string
		status relay.Status
		want   []string
	}{
		{"no problem", relay.Status{}, nil},
		{"rows still flow", relay.Status{Problems: []problem.Problem{minor}}, nil},
		{
			"stalled topic",
			relay.Status{Problems: []problem.Problem{minor, stall}},
			[]string{"warning publishing: topic invoice does not exist"},
		},
		{
			"halt",
			relay.Status{Halt: &relay.HaltStatus{Message: "row 5 is too large"}, Problems: []problem.Problem{stall}},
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
