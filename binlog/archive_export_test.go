package binlog

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"outbox-relay/binlog/gtid"
	"outbox-relay/binlog/internal/wire"
	"outbox-relay/internal/mysql/binlogfile"
	"outbox-relay/internal/mysql/mysqlconn"
)

// ArchivedSizes returns the sizes of the events that a file's stream delivers, and the error that ends it.
func ArchivedSizes(data []byte) (sizes []int, err error) {
	file, err := binlogfile.NewReader(bytes.NewReader(data))
	if err != nil {
		return nil, err
	}
	defer file.Close()
	pk := wire.NewFilePackets(&archiveStream{ctx: context.Background(), file: file}, make([]byte, 4096), func() {})
	for ev := new(wire.Event); ; sizes = append(sizes, int(ev.Size)) {
		if err := pk.Next(ev); err != nil {
			return sizes, err
		}
		if err := ev.Skip(); err != nil {
			return sizes, err
		}
	}
}

// ReadArchived has a Reader take a file for the only one of an archive, of a server that has purged everything. It
// returns an error if the Reader ends without saying why, since it would then read the file again for ever.
func ReadArchived(ctx context.Context, data []byte, start *gtid.Set) error {
	file, err := binlogfile.NewReader(bytes.NewReader(data))
	if err != nil {
		return nil
	}
	defer file.Close()
	r, err := newScanner(scanOptions(mysqlconn.Login{}, start), scanTargets{})
	if err != nil {
		return err
	}
	defer r.Close()
	purged := generatedBy(gtid.UUID{1})
	ids := archive{kind: gtid.KindMySQL}
	again, _ := binlogfile.NewReader(bytes.NewReader(data))
	defer again.Close()
	pk := wire.NewFilePackets(&archiveStream{ctx: ctx, file: again}, make([]byte, 4096), func() {})
	for ev := new(wire.Event); pk.Next(ev) == nil && ev.Skip() == nil; {
		if id, err := ids.txID(ev); err == nil && id.Number > 0 {
			purged.Add(id)
		}
	}
	f := &archivedFile{File: &binlogfile.File{Head: file.Head}, needs: new(gtid.Set)}
	r.ctx, r.archive = ctx, archive{files: []*archivedFile{f}, kind: gtid.KindMySQL, purged: purged}
	r.gtids.resending, r.dump.server = true, &Server{Executed: purged, Purged: purged}
	r.dump.archive = &archiveDump{file: f, stream: archiveStream{ctx: ctx, file: file}, close: func() {}}
	r.dump.packets = wire.NewFilePackets(&r.dump.archive.stream, make([]byte, 4096), func() {})
	for err == nil {
		_, err = r.readArchive()
	}
	if errors.Is(err, errArchiveEnded) && !f.unread() || isPermanent(err) || errors.Is(err, wire.ErrCorrupt) ||
		r.gtids.seen.ContainsSet(purged) {
		return nil
	}
	return fmt.Errorf("the Reader would try the file again: %w", err)
}
