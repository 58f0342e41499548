package main

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
)

// printer takes back what eventsFlag adds to the output. Without -v, only a failed or unfinished test shows its log.
type printer struct {
	to           io.Writer
	raw, verbose bool // go test has -json, or -v

	current string            // the test whose log is being written
	logs    map[string][]byte // of the tests that have not ended
}

func (p *printer) print(line string, e event) {
	plain := strings.Replace(line, marker, "", 1)
	switch {
	case p.raw:
		fmt.Fprint(p.to, line)
	case p.verbose:
		if e != (event{action: "NAME"}) {
			fmt.Fprint(p.to, plain)
		}
	case e.endsTest():
		if e.action == "FAIL" {
			fmt.Fprintf(p.to, "%s%s", plain, p.logs[e.test])
		}
		delete(p.logs, e.test)
		p.current = ""
	case e.action != "":
		p.current = e.test
	case p.current != "" && strings.HasPrefix(line, "    "):
		p.logs[p.current] = append(p.logs[p.current], line...)
	default:
		fmt.Fprint(p.to, plain)
	}
}

func (p *printer) printUnfinished() {
	for _, test := range slices.Sorted(maps.Keys(p.logs)) {
		fmt.Fprintf(p.to, "--- UNFINISHED: %s\n%s", test, p.logs[test])
	}
}
