package main

import (
	"io"
	"strings"
	"testing"
)

func TestWatchRefusesWrongFlagsBeforeItConnects(t *testing.T) {
	t.Parallel()
	for args, want := range map[string]string{
		"":                                        "takes one table",
		"shop.% --topics a":                       "not a pattern",
		"shop.o":                                  "needs the publisher's topics",
		"shop.o --topics a":                       "watch needs the server",
		"shop.o --topics a[":                      "--topics takes names",
		"shop.o --topics a --id payload":          "is not header:NAME",
		"shop.o --topics a --late 0s":             "--late must be more",
		"shop.o --topics a --follow --until 1m":   "leave out --until",
		"shop.o --topics a --listen :1":           "needs --follow",
		"shop.o --topics a --time-zone Mars":      "--time-zone takes",
		"shop.o --topics a --pending TRUE;SELECT": "--pending takes one condition",
	} {
		code, err := execute(append([]string{"watch"}, strings.Fields(args)...), io.Discard, io.Discard)
		if code != exitUsage || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: exit code %d, %v; want %q", args, code, err, want)
		}
	}
}
