package servercheck

import "outbox-relay/binlog/wildcard"

// glob is a name with wildcards. Both a server's filter and a watched table can be one, so globs are compared with
// each other rather than with names.
type glob []rune

const (
	anyRun  rune = -1
	anyChar rune = -2
)

func exactGlob(s string) glob { return glob(s) }

// watchedGlob parses a name from the relay's configuration.
func watchedGlob(s string) glob {
	g := glob(s)
	for i, r := range g {
		if r == wildcard.Any {
			g[i] = anyRun
		}
	}
	return g
}

// likeGlob parses a LIKE pattern.
func likeGlob(s string) glob {
	var g glob
	escaped := false
	for _, r := range s {
		switch {
		case escaped:
			escaped = false
		case r == '\\':
			escaped = true
			continue
		case r == '%':
			r = anyRun
		case r == '_':
			r = anyChar
		}
		g = append(g, r)
	}
	return g
}

// covers reports whether g certainly matches every name that watched matches.
func (g glob) covers(watched glob) bool { return g.match(watched, false) }

// overlaps reports whether some name matches both.
func (g glob) overlaps(watched glob) bool { return g.match(watched, true) }

// match compares all suffixes of both, shortest first. With expand, runs in watched may absorb characters of g.
func (g glob) match(watched glob, expand bool) bool {
	row, below := make([]bool, len(watched)+2), make([]bool, len(watched)+2)
	for i := len(g); i >= 0; i-- {
		for j := len(watched); j >= 0; j-- {
			switch {
			case i < len(g) && g[i] == anyRun, expand && j < len(watched) && watched[j] == anyRun:
				row[j] = below[j] || row[j+1]
			case i == len(g) || j == len(watched):
				row[j] = i == len(g) && j == len(watched)
			default:
				row[j] = below[j+1] && (g[i] == watched[j] || g[i] == anyChar && watched[j] != anyRun)
			}
		}
		row, below = below, row
	}
	return below[0]
}
