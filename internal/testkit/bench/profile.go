package main

import (
	"context"
	"errors"
	"io"
	"os"
	"strings"
)

// profiled are the runs that profile-guided optimization learns from. Their CPU times are their weights.
var profiled = []string{
	"drain-mixed -rows 200000 -rounds 8 -only relay,production -audit-rounds 2 -no-verify",
	"drain-single -rows 40000 -rounds 4 -only relay -no-verify",
	"drain-sparse -rows 10000 -rounds 4 -only relay -no-verify",
	"drain-large -rows 8000 -rounds 3 -only relay -no-verify",
	"drain-compressed -rows 60000 -rounds 3 -only relay -no-verify",
	"json-path -rows 60000 -rounds 2",
}

// profileCommand writes the CPU profiles of those runs to a folder. They share one build and one broker.
func profileCommand(ctx context.Context, args []string, out io.Writer) error {
	if len(args) != 1 {
		return errors.New("usage: bench profile FOLDER")
	}
	build, err := os.MkdirTemp("", "outbox-relay-bench-*")
	if err != nil {
		return err
	}
	defer os.RemoveAll(build)
	program, err := buildRelay(ctx, build, true)
	if err != nil {
		return err
	}
	var all suite
	for _, line := range profiled {
		words := append(strings.Fields(line), "-relay", program, "-cpuprofile", args[0])
		all = append(all, suiteOf(words[0], words[1:], false)...)
	}
	g := global{broker: &broker{}}
	defer g.broker.Close()
	return all.run(ctx, g, out)
}
