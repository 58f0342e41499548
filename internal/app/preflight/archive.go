package preflight

import (
	"context"
	"slices"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/binlogfile"
	"outbox-relay/internal/support/quote"
)

// archive reports what source.binlog_dir holds. Nothing here fails: the position's check does if it needs the files.
func (p *plan) archive(ctx context.Context) []Item {
	const name = "files"
	dir, s := p.Login.BinlogDir, &section{area: "binlog_dir"}
	if dir == "" {
		return nil
	}
	files, err := binlogfile.List(ctx, dir, nil)
	if err != nil {
		s.add(Warning, name, "%s cannot be read: %v", quote.Terminal(dir), cause(err)).
			do("give the relay's user read access to the directory, or change source.binlog_dir")
		return s.items
	}
	all := len(files)
	if i := slices.IndexFunc(files, func(f *binlogfile.File) bool { return f.Err != nil }); i >= 0 {
		problem := files[i].Name + " " + files[i].Err.Error()
		if binlogfile.Inaccessible(files[i].Err) {
			problem = files[i].Err.Error()
		}
		files = slices.DeleteFunc(files, func(f *binlogfile.File) bool { return f.Err != nil })
		s.add(Warning, name, "%d of %d files cannot be used; the first error is: %s", all-len(files), all,
			quote.Terminal(problem)).
			do("replace those files with copies that the relay can read")
	}
	switch {
	case len(files) > 0:
		s.add(OK, name, "%d in %s, from %s to %s", len(files), quote.Terminal(dir),
			quote.Terminal(files[0].Name), quote.Terminal(files[len(files)-1].Name))
	case all == 0:
		s.add(Warning, name, "%s has no binlog (subdirectories are not searched)", quote.Terminal(dir)).
			do("copy the server's binlog files there before it purges them")
	}
	return s.items
}

// inArchive reports whether a position that can be resumed needs source.binlog_dir, and if so adds its item.
func (q *source) inArchive(name string, position *gtid.Set) bool {
	gap := binlog.PurgedGap(q.server, position)
	if gap == nil || q.login.BinlogDir == "" {
		return false
	}
	q.add(OK, name, "the server has purged %s, but all of it was read from source.binlog_dir, and the rest is in the "+
		"server's binlogs",
		shortened(gap.Missing))
	return true
}
