package binlogfile_test

import (
	"testing"

	"outbox-relay/internal/mysql/binlogfile"
)

func TestNamesOfCopies(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]struct {
		base   string
		number uint64
	}{
		"binlog.000012":                 {"binlog", 12},
		"mysql-bin-changelog.123456.gz": {"mysql-bin-changelog", 123456},
		"binlog.1000000.zst":            {"binlog", 1000000},
		"db1.20260301.binlog.000012":    {"db1.20260301.binlog", 12},
		"20260301.031500.binlog.000012": {"20260301.031500.binlog", 12},
		"binlog.000012.20260301.gz":     {"binlog", 12},
		"binlog.000012_copy":            {"binlog", 12},
		"binlog.index":                  {"binlog.index", 0},
	} {
		if base, number := binlogfile.SplitName(name); base != want.base || number != want.number {
			t.Errorf("%s is number %d of %s, want %v", name, number, base, want)
		}
	}
}
