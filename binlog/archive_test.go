package binlog_test

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/testkit/sandbox"
)

// purgedHistory is a server that has purged four files after a checkpoint, and copies of those files.
type purgedHistory struct {
	m       *sandbox.MySQL
	stored  binlog.Options
	names   []string // of the four files; the checkpoint is in the first
	data    [][]byte
	between time.Time // after the first file's rows and before the others
}

var archivedKeys = []string{"a", "b", "xa", "large", "c", "d", "on the server"}

func newPurgedHistory(t *testing.T, o sandbox.MySQLOptions) *purgedHistory {
	m := sandbox.RunMySQL(t, o)
	createApp(t, m)
	onServer(t, m, "SET GLOBAL max_allowed_packet = 67108864", "FLUSH BINARY LOGS")
	f := followFrom(t, m, "latest").start(m)
	insertKeys(t, m, "read")
	f.awaitKeys("read")
	f.park()
	h := &purgedHistory{m: m, stored: f.options}

	insertKeys(t, m, "a")
	onServer(t, m, "FLUSH BINARY LOGS")
	h.between = startNextSecond()
	commit := prepareBranch(t, m, "xa")
	insertKeys(t, m, "b")
	onServer(t, m, "FLUSH BINARY LOGS")
	commit()
	onServer(t, m, "ALTER TABLE app.o ADD extra INT",
		"INSERT INTO app.o(aggregate_id, payload) VALUES ('large', REPEAT('x', 600000))", "FLUSH BINARY LOGS")
	compress := "/*!80020 SET binlog_transaction_compression = ON */"
	if m.MariaDB() {
		compress = "SET GLOBAL log_bin_compress = ON"
	}
	onServer(t, m, compress, "INSERT INTO app.o(aggregate_id, payload) VALUES ('c', REPEAT('x', 1000))")
	insertKeys(t, m, "d")
	paths, err := m.Archive(t.Context(), t.TempDir())
	sandbox.Require(t, err)
	for _, path := range paths[len(paths)-4:] {
		name := filepath.Base(path)[:len("binlog.000001")]
		data, err := os.ReadFile(filepath.Join(m.DataDir(), name))
		sandbox.Require(t, err)
		h.names, h.data = append(h.names, name), append(h.data, data)
	}
	sandbox.Require(t, m.PurgeAllBut(t.Context(), 1))
	insertKeys(t, m, "on the server")
	return h
}

// directory writes the files, with the contents that edit returns for the one of an index. nil leaves that one out.
func (h *purgedHistory) directory(t *testing.T, index int, edit func([]byte) []byte) string {
	dir := t.TempDir()
	for i, suffix := range []string{".zst", "", ".gz", ""} {
		data := h.data[i]
		if i == index {
			data = edit(slices.Clone(data))
		}
		if data != nil {
			sandbox.Require(t, sandbox.WriteCompressed(filepath.Join(dir, h.names[i]+suffix), data))
		}
	}
	return dir
}

// follower returns a follower at the checkpoint, not yet started. It remembers no columns.
func (h *purgedHistory) follower(t *testing.T, dir string) *follower {
	f := newFollower(t, h.m)
	f.options.Start, f.options.Place, f.options.Login.BinlogDir = h.stored.Start.Clone(), h.stored.Place, dir
	return f
}

// remembering is like follower, with the columns that a relay would have stored.
func (h *purgedHistory) remembering(t *testing.T, dir string) *follower {
	first := h.follower(t, h.directory(t, -1, nil))
	first.start(h.m).awaitKeys(archivedKeys...)
	first.stop()
	f := h.follower(t, dir)
	var err error
	f.options.Columns, err = first.reader.Columns(h.stored.Start)
	sandbox.Require(t, err)
	return f
}

// editEvents calls edit for each event of a file, and corrects the checksums.
func editEvents(file []byte, edit func(whole []byte)) []byte {
	for rest := file[4:]; len(rest) > 0; {
		whole := rest[:binary.LittleEndian.Uint32(rest[9:])]
		edit(whole)
		end := len(whole) - event.ChecksumSize
		binary.LittleEndian.PutUint32(whole[end:], crc32.ChecksumIEEE(whole[:end]))
		rest = rest[len(whole):]
	}
	return file
}

// anHourEarlier makes a file look like that of another history with the same GTIDs and offsets.
func anHourEarlier(file []byte) []byte {
	return editEvents(file, func(whole []byte) {
		binary.LittleEndian.PutUint32(whole, binary.LittleEndian.Uint32(whole)-3600)
		const commitTimeAt = event.HeaderSize + 42
		if t := event.Type(whole[4]); (t == event.TypeGTID || t == event.TypeAnonymousGTID) && len(whole) > commitTimeAt+8 {
			binary.LittleEndian.PutUint64(whole[commitTimeAt:], binary.LittleEndian.Uint64(whole[commitTimeAt:])-3600e6)
		}
	})
}

// lastTransaction returns the offset at which the last transaction of a file starts.
func lastTransaction(file []byte) (offset int) {
	for at := 4; at < len(file); at += int(binary.LittleEndian.Uint32(file[at+9:])) {
		switch event.Type(file[at+4]) {
		case event.TypeGTID, event.TypeAnonymousGTID, event.TypeMariaDBGTID:
			offset = at
		}
	}
	return offset
}

//tier:long
func TestPurgedBinlogsAreReadFromAnArchive(t *testing.T) {
	t.Parallel()
	readsArchives(t, "", sandbox.MySQLNoGTIDs, sandbox.MariaDB11)
}

//tier:slow
func TestPurgedBinlogsOfOlderServersAreReadFromAnArchive(t *testing.T) {
	t.Parallel()
	readsArchives(t, sandbox.MySQL57, "5.7-nogtid", sandbox.MariaDB10)
}

func readsArchives(t *testing.T, flavors ...sandbox.Flavor) {
	for _, flavor := range flavors {
		t.Run(string(flavor), func(t *testing.T) {
			t.Parallel()
			h := newPurgedHistory(t, flavor.Options())
			t.Run("intact", h.readsIntactFiles)
			t.Run("unusable", h.namesUnusableFiles)
			t.Run("shutdown", h.refusesAShutdownThatTheServerLacks)
			t.Run("hole", h.skipsOnlyTheHole)
			t.Run("columns", h.doesNotGuessColumnsAcrossAHole)
			t.Run("unreadable", h.appliesNoPolicyToAnUnreadableDirectory)
			t.Run("starts", h.startsInTheArchive)
			t.Run("earliest", h.startsAtTheOldestFile)
			t.Run("rewind", h.rewindsIntoTheArchive)
			t.Run("time and hole", h.findsATimeBesideAHole)
			t.Run("long statement", h.startsBeforeABackdatedFile)
			if h.m.MariaDB() {
				t.Run("incident", h.reportsAnIncidentAtTheEnd)
			}
		})
	}
}

func (h *purgedHistory) readsIntactFiles(t *testing.T) {
	dir := h.directory(t, 3, func(file []byte) []byte { file[4+17] |= byte(event.FlagInUse); return file })
	for name, data := range map[string][]byte{
		"binlog.index": []byte("./binlog.000001\n"), h.names[1] + ".sha256": []byte("0000"), "empty": nil,
		"a-" + h.names[2]:  h.data[2][:lastTransaction(h.data[2])+30], // an earlier copy, which is tried first
		h.names[1] + ".gz": h.data[1],
	} {
		sandbox.Require(t, sandbox.WriteCompressed(filepath.Join(dir, name), data))
	}
	f := h.follower(t, dir).start(h.m)
	f.awaitKeys(archivedKeys...)
	f.awaitEnd(h.m)
	f.await("the server's own binlog", func(s binlog.Status) bool {
		return s.Connected && !strings.Contains(fmt.Sprint(s.Warnings), "binlog_dir")
	})
	if f.stop(); f.halts > 0 {
		t.Errorf("it halted %d times", f.halts)
	}
}

func (h *purgedHistory) namesUnusableFiles(t *testing.T) {
	for _, c := range []struct {
		index int
		edit  func([]byte) []byte
		want  string
	}{
		{0, func([]byte) []byte { return nil }, " is missing"},
		{1, func([]byte) []byte { return nil }, " is missing"},
		{3, func([]byte) []byte { return nil }, " is missing"},
		{1, func(b []byte) []byte { return b[:lastTransaction(b)] }, " is cut off"},
		{3, func(b []byte) []byte { return b[:lastTransaction(b)+30] }, " is cut off"},
		{1, func(b []byte) []byte { b[lastTransaction(b)+25] ^= 1; return b }, " is damaged"},
		{2, func(b []byte) []byte { b[len(b)/2] ^= 1; return b }, ".gz is damaged"},
		{1, func(b []byte) []byte { b[0] = 0xfd; return b }, " is encrypted"},
		{1, func([]byte) []byte { return []byte("BZh91AY&SY") }, " is not a binlog"},
		{0, anHourEarlier, ".zst is from another history"},
		{1, anHourEarlier, " is from another history"},
	} {
		dir := h.directory(t, c.index, c.edit)
		f := h.remembering(t, dir).start(h.m)
		f.awaitHalt(binlog.ReasonPurged, h.names[c.index]+c.want)
		f.await("no row after the hole", func(binlog.Status) bool {
			return len(f.keys) < len(archivedKeys)-1 && slices.Equal(f.keys, archivedKeys[:len(f.keys)])
		})
		// Written elsewhere first, or the Reader could meet half of it.
		intact := filepath.Join(t.TempDir(), h.names[c.index])
		sandbox.Require(t, os.WriteFile(intact, h.data[c.index], 0o600))
		sandbox.Require(t, os.Rename(intact, filepath.Join(dir, "restored-"+h.names[c.index])))
		f.awaitKeys(archivedKeys...)
		f.stop()
	}
}

// Any later time fits the end of such a file.
func (h *purgedHistory) refusesAShutdownThatTheServerLacks(t *testing.T) {
	f := h.remembering(t, h.directory(t, 3, func(file []byte) []byte {
		return editEvents(file, func(whole []byte) {
			if event.Type(whole[4]) == event.TypeRotate {
				whole[4] = byte(event.TypeStop)
			}
		})
	})).start(h.m)
	f.await("a halt or the end", func(binlog.Status) bool { return f.halt != nil || len(f.keys) == len(archivedKeys) })
	f.stop()
	// If the server's oldest file was begun in a later second, the files also look like those before a reset.
	if text := fmt.Sprint(f.halt); !strings.Contains(text, h.names[3]+" ended with a shutdown") &&
		!strings.Contains(text, h.names[3]+" is from another history: it is from before a reset") {
		t.Errorf("it read %q and halted with %v", f.keys, f.halt)
	}
}

func (h *purgedHistory) skipsOnlyTheHole(t *testing.T) {
	f := h.remembering(t, h.directory(t, 2, func([]byte) []byte { return nil }))
	f.options.SkipGap = true
	f.start(h.m).awaitKeys("a", "b", "c", "d", "on the server")
}

func (h *purgedHistory) doesNotGuessColumnsAcrossAHole(t *testing.T) {
	f := h.follower(t, h.directory(t, 2, func([]byte) []byte { return nil })).start(h.m)
	if halt := f.awaitHalt(binlog.ReasonColumnsUnknown, h.names[2]+" is missing"); halt.Missing != nil {
		t.Errorf("a skip would drop %s", halt.Missing)
	}
}

func (h *purgedHistory) appliesNoPolicyToAnUnreadableDirectory(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "not mounted")
	f := h.follower(t, dir)
	f.options.SkipGap = true
	if halt := f.start(h.m).awaitHalt(binlog.ReasonPurged, "cannot be read"); halt.Missing != nil {
		t.Errorf("a skip would drop %s", halt.Missing)
	}
	sandbox.Require(t, os.Rename(h.directory(t, -1, nil), dir))
	f.awaitKeys(archivedKeys...)
}

func (h *purgedHistory) startsInTheArchive(t *testing.T) {
	dir := h.directory(t, -1, nil)
	for start, keys := range map[string][]string{
		"earliest":                     append([]string{"read"}, archivedKeys...),
		h.stored.Start.String():        archivedKeys,
		h.between.Format(time.RFC3339): archivedKeys[1:],
	} {
		f := h.follower(t, dir)
		var err error
		f.options.Start, err = f.first(h.m, start)
		sandbox.Require(t, err)
		f.options.Place = binlog.Place{}
		f.start(h.m).awaitKeys(keys...)
		f.stop()
	}
	for _, missing := range []int{0, 1, 3} { // the Reader halts at the hole, and the other files are not given up
		dir = h.directory(t, missing, func([]byte) []byte { return nil })
		if got, err := h.follower(t, dir).first(h.m, h.stored.Start.String()); err != nil || !got.Equal(h.stored.Start) {
			t.Errorf("without %s it starts at %s, not at %s: %v", h.names[missing], got, h.stored.Start, err)
		}
	}
	// Without a checkpoint there is nothing to skip, and source.on_gap does not apply.
	_, err := h.follower(t, t.TempDir()).first(h.m, h.stored.Start.String())
	if text := fmt.Sprint(err); !strings.Contains(text, "source.start to snapshot") || strings.Contains(text, "on_gap") {
		t.Errorf("a start without any file fails with %v", err)
	}
}

// first returns the first position for a source.start.
func (f *follower) first(m *sandbox.MySQL, start string) (*gtid.Set, error) {
	return binlog.FirstPosition(f.t.Context(), binlog.StartOptions{
		Name: f.t.Name(), Login: f.options.Login, Addresses: []string{m.Addr()}, Start: start,
	})
}

func (h *purgedHistory) startsAtTheOldestFile(t *testing.T) {
	whole, err := h.follower(t, h.directory(t, -1, nil)).first(h.m, "earliest")
	sandbox.Require(t, err)
	for _, missing := range []int{1, 3} {
		got, err := h.follower(t, h.directory(t, missing, func([]byte) []byte { return nil })).first(h.m, "earliest")
		if err != nil || !got.Equal(whole) {
			t.Errorf("without %s it starts at %s, not at %s: %v", h.names[missing], got, whole, err)
		}
	}
	encrypted := h.directory(t, 0, func(b []byte) []byte { b[0] = 0xfd; return b })
	if got, err := h.follower(t, encrypted).first(h.m, "earliest"); !strings.Contains(fmt.Sprint(err), h.names[0]) {
		t.Errorf("with an encrypted first file it starts at %s: %v", got, err)
	}
}

// rewound returns a follower, not yet started, at the position of a rewind.
func (h *purgedHistory) rewound(t *testing.T, dir string, to time.Time) *follower {
	f := h.follower(t, dir)
	login := f.options.Login
	login.Address = h.m.Addr()
	c, err := binlog.Dial(t.Context(), login)
	sandbox.Require(t, err)
	defer c.Close()
	s, err := c.Server(login.Address)
	sandbox.Require(t, err)
	position, err := c.PositionBefore(t.Context(), s, to)
	sandbox.Require(t, err)
	f.options.Start, err = c.Resolve(t.Context(), s, position)
	sandbox.Require(t, err)
	f.options.Place = binlog.Place{}
	return f
}

func (h *purgedHistory) rewindsIntoTheArchive(t *testing.T) {
	f := h.rewound(t, h.directory(t, -1, nil), h.between).start(h.m)
	f.await("the server's row", func(binlog.Status) bool { return slices.Contains(f.keys, "on the server") })
	// It may start early.
	if f.stop(); !slices.Equal(f.keys[max(len(f.keys)-len(archivedKeys)+1, 0):], archivedKeys[1:]) {
		t.Errorf("after the rewind it read %q, want %q", f.keys, archivedKeys[1:])
	}

	// A hole before the time is no reason to refuse.
	f = h.rewound(t, h.directory(t, 1, func(b []byte) []byte { return b[:lastTransaction(b)] }), startNextSecond())
	if gap := binlog.PurgedGap(serverState(t, h.m), f.options.Start); gap != nil {
		t.Errorf("a rewind to a time that the server has needs %s", gap.Missing)
	}
}

func (h *purgedHistory) findsATimeBesideAHole(t *testing.T) {
	// The time is before the first transaction of the directory, and the last file is missing.
	dir := h.directory(t, 3, func([]byte) []byte { return nil })
	sandbox.Require(t, os.Remove(filepath.Join(dir, h.names[0]+".zst")))
	f := h.rewound(t, dir, h.between)
	first, err := f.first(h.m, h.between.Format(time.RFC3339))
	sandbox.Require(t, err)
	for name, position := range map[string]*gtid.Set{"rewind": f.options.Start, "start": first} {
		if binlog.PurgedGap(serverState(t, h.m), position) == nil {
			t.Errorf("the %s at %s passes the whole archive", name, position)
		}
	}

	// The hole is before the time.
	f = h.rewound(t, h.directory(t, 0, func(b []byte) []byte { return b[:lastTransaction(b)] }), h.between)
	f.start(h.m).awaitKeys(archivedKeys[1:]...)
}

// A server dates a file, and the ROTATE before it, by the start of the statement that filled the previous one.
func (h *purgedHistory) startsBeforeABackdatedFile(t *testing.T) {
	backdated := *h
	backdated.data = slices.Clone(h.data)
	for i, closing := range map[int]event.Type{1: event.TypeRotate, 2: event.TypeFormatDescription} {
		backdated.data[i] = editEvents(slices.Clone(h.data[i]), func(whole []byte) {
			if event.Type(whole[4]) == closing {
				binary.LittleEndian.PutUint32(whole, uint32(h.between.Add(-2*time.Hour).Unix()))
			}
		})
	}
	dir := backdated.directory(t, -1, nil)
	f := h.rewound(t, dir, h.between).start(h.m)
	f.awaitKeys(archivedKeys[1:]...)
	f.stop()
	f = h.follower(t, dir)
	var err error
	f.options.Start, err = f.first(h.m, h.between.Format(time.RFC3339))
	sandbox.Require(t, err)
	f.options.Place = binlog.Place{}
	f.start(h.m).awaitKeys(archivedKeys[1:]...)
}

func (h *purgedHistory) reportsAnIncidentAtTheEnd(t *testing.T) {
	f := h.follower(t, h.directory(t, 3, func(file []byte) []byte {
		rotate := 4
		for event.Type(file[rotate+4]) != event.TypeRotate {
			rotate += int(binary.LittleEndian.Uint32(file[rotate+9:]))
		}
		incident := make([]byte, event.HeaderSize+3+event.ChecksumSize)
		incident[4], incident[9], incident[event.HeaderSize] = byte(event.TypeIncident), byte(len(incident)), 1
		return editEvents(slices.Concat(file[:rotate], incident, file[rotate:]), func([]byte) {})
	}))
	var losses []string
	f.options.Lost = func(l loss.Loss) { losses = append(losses, l.Detail) }
	f.start(h.m).awaitKeys(archivedKeys...)
	if f.stop(); len(losses) != 1 || !strings.Contains(losses[0], "incident") {
		t.Errorf("the possible losses are %q", losses)
	}
}

// An operator whose disk is full moves the files away, and the server still lists them.
//
//tier:slow
func TestBinlogsThatWereMovedAwayLeadToAdviceThatWorks(t *testing.T) {
	t.Parallel()
	for _, flavor := range []sandbox.Flavor{"", sandbox.MySQLNoGTIDs, sandbox.MariaDB11} {
		t.Run(string(flavor), func(t *testing.T) {
			t.Parallel()
			m, dir := sandbox.RunMySQL(t, flavor.Options()), t.TempDir()
			createApp(t, m)
			f := followFrom(t, m, "latest")
			insertKeys(t, m, "a")
			paths, err := m.Archive(t.Context(), dir)
			sandbox.Require(t, err)
			insertKeys(t, m, "b")
			for _, path := range paths {
				sandbox.Require(t, os.Remove(filepath.Join(m.DataDir(), filepath.Base(path)[:len("binlog.000001")])))
			}
			f.options.Login.BinlogDir, f.options.SkipGap = dir, true
			halt := f.start(m).awaitHalt(binlog.ReasonPurged, "cannot open them")
			advice := regexp.MustCompile(`PURGE BINARY LOGS TO '.*'`).FindString(halt.Steps.Line())
			f.await("the rows", func(binlog.Status) bool { // a server keeps a file that it has just used
				return m.Exec(t.Context(), advice) == nil && slices.Equal(f.keys, []string{"a", "b"})
			})
		})
	}
}

// MariaDB leaves a half-written transaction in the file. The next file uses its GTID again.
//
//tier:slow
func TestAnArchivedFileThatACrashHasTornIsRead(t *testing.T) {
	t.Parallel()
	m, dir := sandbox.RunMySQL(t, sandbox.MariaDB10.Options()), t.TempDir()
	createApp(t, m)
	f := followFrom(t, m, "latest")
	insertKeys(t, m, "a", "torn")
	path, size := activeBinlog(t, m)
	crashAndCut(t, m, path, size-5)
	insertKeys(t, m, "b")
	_, err := m.Archive(t.Context(), dir)
	sandbox.Require(t, err)
	sandbox.Require(t, m.PurgeAllBut(t.Context(), 1))
	insertKeys(t, m, "c")
	f.options.Login.BinlogDir = dir
	f.start(m).awaitKeysOrFail("a", "b", "c")
}

// A reset keeps the UUID and starts the GTIDs again. A position that was set has no commit time to compare.
func TestAnArchiveFromBeforeAResetIsNotPublished(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	createApp(t, m)
	history := func(dir string, keys ...string) {
		onServer(t, m, m.ResetSQL())
		for _, key := range keys {
			if insertKeys(t, m, key); key == "b" { // the server's oldest file is younger than all others
				startNextSecond()
			}
			_, err := m.Archive(t.Context(), dir)
			sandbox.Require(t, err)
		}
	}
	stale, fresh := t.TempDir(), t.TempDir()
	history(stale, "old 1", "old 2", "old 3", "old 4")
	upToTheServer, oneFile := t.TempDir(), t.TempDir()
	history(upToTheServer, "old 1", "old 2")
	onServer(t, m, m.ResetSQL())
	for _, key := range []string{"old 1", "old 2", "old 3"} {
		insertKeys(t, m, key)
	}
	_, err := m.Archive(t.Context(), oneFile)
	sandbox.Require(t, err)
	startNextSecond()
	startNextSecond() // a file may be begun a second after the ROTATE
	history(fresh, "a", "b")
	sandbox.Require(t, m.PurgeAllBut(t.Context(), 1))
	insertKeys(t, m, "c")

	f := newFollower(t, m)
	f.options.Start, f.options.Login.BinlogDir = new(gtid.Set), stale
	f.options.Columns = columnsAt(t, m, f.options.Start)
	f.start(m).await("a halt or a row", func(binlog.Status) bool { return f.halt != nil || len(f.keys) > 0 })
	if f.stop(); len(f.keys) > 0 || !strings.Contains(f.halt.Error(), "before a reset") {
		t.Fatalf("it read %q and halted with %v", f.keys, f.halt)
	}
	// Shorter archives have no number that the server contradicts, but still the GTIDs of all that it has purged.
	for _, short := range []string{upToTheServer, oneFile} {
		f := newFollower(t, m)
		f.options.Start, f.options.Login.BinlogDir = new(gtid.Set), short
		f.options.Columns = columnsAt(t, m, f.options.Start)
		f.start(m).await("a halt or a row", func(binlog.Status) bool { return f.halt != nil || len(f.keys) > 0 })
		if f.stop(); len(f.keys) > 0 || !strings.Contains(f.halt.Error(), "before a reset") {
			t.Fatalf("from a short archive it read %q and halted with %v", f.keys, f.halt)
		}
	}

	// Another server with the same server_id has reached the number of the oldest file. That shows no reset.
	file, err := os.ReadFile(filepath.Join(fresh, "binlog.000001"))
	sandbox.Require(t, err)
	uuid := serverState(t, m).UUID
	file = editEvents(bytes.ReplaceAll(file, uuid[:], bytes.Repeat([]byte{0xaa}, len(uuid))), func([]byte) {})
	sandbox.Require(t, os.WriteFile(filepath.Join(fresh, "shard-binlog.000003"), file, 0o600))
	copies, err := os.ReadDir(fresh)
	sandbox.Require(t, err)
	for _, file := range copies {
		sandbox.Require(t, os.Rename(filepath.Join(fresh, file.Name()), filepath.Join(stale, "new-"+file.Name())))
	}
	f.start(m).awaitKeys("a", "b", "c")
}

// asOneOfAReplica returns a directory with the transactions of plain files in one file of another server_id.
func asOneOfAReplica(t *testing.T, files ...[]byte) string {
	joined := []byte("\xfebin")
	for i, file := range files {
		editEvents(slices.Clone(file), func(whole []byte) {
			typ := event.Type(whole[4])
			head := typ == event.TypeFormatDescription || typ == event.TypePreviousGTIDs ||
				typ == event.TypeMariaDBGTIDList
			if head {
				binary.LittleEndian.PutUint32(whole[5:], 4711)
			}
			if typ != event.TypeRotate && (i == 0 || !head) {
				binary.LittleEndian.PutUint32(whole[13:], uint32(len(joined)+len(whole)))
				joined = append(joined, whole...)
			}
		})
	}
	dir := t.TempDir()
	sandbox.Require(t, os.WriteFile(filepath.Join(dir, "r-binlog.000001"), editEvents(joined, func([]byte) {}), 0o600))
	return dir
}

// The old files have just the GTIDs that the server has purged since its reset.
//
//tier:long
func TestAnOldArchiveThatFitsByGTIDIsNotTrusted(t *testing.T) {
	t.Parallel()
	for _, flavor := range []sandbox.Flavor{"", sandbox.MariaDB11} {
		t.Run(string(flavor), func(t *testing.T) {
			t.Parallel()
			m := sandbox.RunMySQL(t, flavor.Options())
			createApp(t, m)
			reset := m.ResetSQL()
			archive := func(dir string, keys ...string) []string {
				insertKeys(t, m, keys...)
				paths, err := m.Archive(t.Context(), dir)
				sandbox.Require(t, err)
				return paths
			}
			binlogs := func(numbers ...int) (files [][]byte) {
				for _, n := range numbers {
					data, err := os.ReadFile(filepath.Join(m.DataDir(), fmt.Sprintf("binlog.%06d", n)))
					sandbox.Require(t, err)
					files = append(files, data)
				}
				return files
			}
			exact, shorter, longer, mixed, fresh := t.TempDir(), t.TempDir(), t.TempDir(), t.TempDir(), t.TempDir()
			onServer(t, m, reset)
			archive(exact, "old 1", "old 2", "old 3")
			exactFiles := binlogs(1)
			onServer(t, m, reset)
			archive(shorter, "old 1")
			onServer(t, m, reset)
			insertKeys(t, m, "old 1")
			stopped := followFrom(t, m, "earliest").start(m)
			stopped.awaitKeys("old 1")
			stopped.park()
			archive(longer, "old 2", "old 3", "old 4")
			archive(mixed)
			oldFiles := binlogs(1)
			startNextSecond()
			between := startNextSecond() // a file may be begun a second after the ROTATE
			onServer(t, m, reset)
			archive(fresh, "a")
			archive(fresh, "b")
			paths := archive(fresh, "c")
			sandbox.Require(t, os.Link(paths[2], filepath.Join(mixed, filepath.Base(paths[2])))) // by cp --no-clobber
			insertKeys(t, m, "d", "e")
			newFiles := binlogs(1, 2, 3, 4)
			sandbox.Require(t, m.PurgeAllBut(t.Context(), 1))

			read := func(dir string, from *gtid.Set, place binlog.Place) (f *follower, losses []string) {
				f = newFollower(t, m)
				f.options.Start, f.options.Place, f.options.Login.BinlogDir = from.Clone(), place, dir
				f.options.Columns = columnsAt(t, m, from)
				f.options.Lost = func(l loss.Loss) { losses = append(losses, l.Detail) }
				refusal, predicted := f.canResume(m), losses
				losses = nil
				f.start(m).await("a halt or the end", func(binlog.Status) bool {
					return f.halt != nil || slices.Contains(f.keys, "e")
				})
				if f.stop(); (refusal == nil) != (f.halt == nil) || (predicted == nil) != (losses == nil) {
					t.Errorf("check reports %v and %q, but the run %v and %q", refusal, predicted, f.halt, losses)
				}
				return f, losses
			}
			with := func(dir, replica string) string {
				sandbox.Require(t, os.CopyFS(replica, os.DirFS(dir)))
				return replica
			}
			withoutOutbox := editEvents(slices.Clone(newFiles[0]), func(whole []byte) {
				copy(whole, bytes.Replace(whole, []byte("\x03app\x00\x01o\x00"), []byte("\x03app\x00\x01x\x00"), 1))
				binary.LittleEndian.PutUint32(whole, binary.LittleEndian.Uint32(whole)+1)
			})
			filtering := with(fresh, asOneOfAReplica(t, withoutOutbox))
			old := map[string]string{"longer": longer, "mixed": mixed}
			unproved := map[string]string{
				"a replica's":        asOneOfAReplica(t, exactFiles...),
				"before a replica's": with(shorter, asOneOfAReplica(t, newFiles[1:]...)),
			}
			if m.MariaDB() {
				unproved["a replica's longer one"] = asOneOfAReplica(t, oldFiles...)
			} else {
				old["replica"] = asOneOfAReplica(t, oldFiles...)
			}
			for name, dir := range unproved {
				if f, losses := read(dir, new(gtid.Set), binlog.Place{}); losses == nil {
					t.Errorf("%s: it read %q with the halt %v and no possible loss", name, f.keys, f.halt)
				}
			}
			for _, dir := range []string{fresh, with(shorter, asOneOfAReplica(t, newFiles...)), filtering} {
				if f, losses := read(dir, new(gtid.Set), binlog.Place{}); strings.Join(f.keys, "") != "abcde" || losses != nil {
					t.Errorf("from the right files it read %q, with the halt %v and the losses %q", f.keys, f.halt, losses)
				}
			}
			f, losses := read(exact, new(gtid.Set), binlog.Place{})
			if !strings.Contains(fmt.Sprint(losses), "from binlog.000001 to binlog.000004") {
				t.Errorf("with later files missing it read %q, with the halt %v and the losses %q", f.keys, f.halt, losses)
			}
			if position, err := f.first(m, between.Format(time.RFC3339)); !errors.As(err, new(*binlog.SourceError)) {
				t.Errorf("by the old files' times it starts at %s: %v", position, err)
			}
			for name, dir := range old {
				for _, from := range []binlog.Options{{Start: new(gtid.Set)}, stopped.options} {
					f, _ = read(dir, from.Start, from.Place)
					if len(f.keys) > 0 || !strings.Contains(fmt.Sprint(f.halt), "binlog.000001 is from another history") {
						t.Errorf("%s: after %q it read %q and halted with %v", name, from.Start, f.keys, f.halt)
					}
				}
			}
		})
	}
}

// A server is set up first, and gets its backup later.
//
//tier:long
func TestAStartAtATimeDoesNotPassALaterBackup(t *testing.T) {
	t.Parallel()
	for _, flavor := range []sandbox.Flavor{"", sandbox.MariaDB11} {
		t.Run(string(flavor), func(t *testing.T) {
			t.Parallel()
			old, m := sandbox.RunMySQL(t, flavor.Options()), sandbox.RunMySQL(t, flavor.Options())
			createApp(t, old)
			createApp(t, m)
			onServer(t, m, "CREATE TABLE mysql.setup (id INT PRIMARY KEY)", "INSERT INTO mysql.setup VALUES (1)")
			insertKeys(t, old, "early")
			between := startNextSecond()
			insertKeys(t, old, "in the backup")
			restore := "SET GLOBAL gtid_purged = '+%s'"
			if m.MariaDB() {
				restore = "SET GLOBAL gtid_slave_pos = '%s'"
			}
			onServer(t, m, fmt.Sprintf(restore, serverState(t, old).Executed))
			firstWrite := startNextSecond()
			insertKeys(t, m, "a")

			f := newFollower(t, m)
			position, err := f.first(m, between.Format(time.RFC3339))
			halt, ok := errors.AsType[*binlog.SourceError](err)
			if !ok {
				t.Fatalf("it starts at %s: %v", position, err)
			}
			_, advised, _ := strings.Cut(halt.Detail, "reaches back to ")
			f.options.Start, err = f.first(m, advised[:len(firstWrite.UTC().Format(time.RFC3339))])
			sandbox.Require(t, err)
			f.start(m).awaitKeys("a")

			f = newFollower(t, m)
			f.options.Login.BinlogDir = t.TempDir()
			_, err = old.Archive(t.Context(), f.options.Login.BinlogDir)
			sandbox.Require(t, err)
			f.options.Start, err = f.first(m, between.Format(time.RFC3339))
			sandbox.Require(t, err)
			if f.options.Start.ContainsSet(serverState(t, old).Executed) {
				t.Errorf("with the old server's files it starts at %s", f.options.Start)
			}
		})
	}
}

// The files of a restored server do not list the transactions of the backup. Those of the former primary hold them.
func TestAnArchiveReachesBackIntoARestoredBackup(t *testing.T) {
	t.Parallel()
	m := sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	createApp(t, m)
	const source = "aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa"
	commit := func(number int, key string) {
		onServer(t, m, fmt.Sprintf("SET gtid_next = '%s:%d'", source, number),
			"INSERT INTO app.o(aggregate_id) VALUES ('"+key+"')", "SET gtid_next = AUTOMATIC")
	}
	archive := func(dir string) []string {
		paths, err := m.Archive(t.Context(), dir)
		sandbox.Require(t, err)
		return paths
	}
	own, both := t.TempDir(), t.TempDir()
	onServer(t, m, m.ResetSQL())
	commit(1, "early")
	between := startNextSecond()
	commit(2, "a")
	archive(both)
	startNextSecond()
	onServer(t, m, "SET GLOBAL server_id = 4711")
	onServer(t, m, m.ResetSQL()+" TO 10", "SET GLOBAL gtid_purged = '"+source+":1-2'")
	commit(3, "b")
	for _, path := range archive(own) {
		sandbox.Require(t, os.Link(path, filepath.Join(both, filepath.Base(path))))
	}
	sandbox.Require(t, m.PurgeAllBut(t.Context(), 1))
	commit(4, "c")

	from := func(dir, start string) *follower {
		f := newFollower(t, m)
		f.options.Login.BinlogDir = dir
		var err error
		f.options.Start, err = f.first(m, start)
		sandbox.Require(t, err)
		return f
	}
	f := from(both, between.Format(time.RFC3339)).start(m)
	f.awaitKeys("a", "b", "c")
	f.stop()
	f = from(own, "earliest").start(m)
	f.awaitKeys("b", "c")
	f.stop()

	// Without the former primary's file, no later row may overtake the missing one.
	f = from(both, source+":1")
	f.options.Login.BinlogDir, f.options.Columns = own, columnsAt(t, m, f.options.Start)
	f.start(m).awaitHalt(binlog.ReasonPurged, source+":2")
	if f.stop(); len(f.keys) > 0 {
		t.Errorf("it read %q after the hole", f.keys)
	}
}

// The former primary's last file is cut off, and holds a transaction that the failover has lost.
//
//tier:slow
func TestAnArchiveOfAFormerPrimaryLeadsToTheNewOne(t *testing.T) {
	t.Parallel()
	for _, flavor := range []sandbox.Flavor{"", sandbox.MariaDB11} {
		t.Run(string(flavor), func(t *testing.T) {
			t.Parallel()
			former, promoted := sandbox.RunMySQL(t, flavor.Options()), sandbox.RunMySQL(t, flavor.Options())
			sandbox.Require(t, promoted.Follow(t.Context(), former))
			createApp(t, former)
			f := followFrom(t, former, "latest").start(former)
			insertKeys(t, former, "read")
			f.awaitKeys("read")
			f.park()
			insertKeys(t, former, "a")
			sandbox.Require(t, promoted.CatchUp(t.Context(), former))
			sandbox.Require(t, promoted.Promote(t.Context()))
			insertKeys(t, former, "lost")
			onServer(t, promoted, "FLUSH BINARY LOGS")
			insertKeys(t, promoted, "b")

			dir := t.TempDir()
			paths, err := promoted.Archive(t.Context(), dir)
			sandbox.Require(t, err)
			for _, path := range paths[:len(paths)-1] { // it was not backed up as a replica
				sandbox.Require(t, os.Remove(path))
			}
			files, _ := filepath.Glob(filepath.Join(former.DataDir(), "binlog.0?????"))
			for _, path := range files {
				data, err := os.ReadFile(path)
				sandbox.Require(t, err)
				sandbox.Require(t, os.WriteFile(filepath.Join(dir, "former-"+filepath.Base(path)), data, 0o600))
			}
			sandbox.Require(t, promoted.PurgeAllBut(t.Context(), 1))
			insertKeys(t, promoted, "c")
			f.options.Login.BinlogDir, f.options.Lost = dir, func(l loss.Loss) { t.Error("a possible loss:", l) }
			f.start(promoted).awaitKeys("read", "a", "b", "c")
			f.stop()

			// The former primary's files count as long as they reach the later ones.
			reachesBack := func(want bool) {
				t.Helper()
				start, err := binlog.FirstPosition(t.Context(), binlog.StartOptions{
					Login: f.options.Login, Addresses: []string{promoted.Addr()}, Start: "earliest", AfterHoles: true,
				})
				sandbox.Require(t, err)
				if start.IsEmpty() != want {
					t.Errorf("the binlog is taken to have no hole after %q", start)
				}
			}
			reachesBack(true)
			sandbox.Require(t, os.Remove(paths[len(paths)-1]))
			reachesBack(false)
		})
	}
}

// The files end at their size limit, at a shutdown and at a crash, and one has no checksums.
//
//tier:slow
func TestAnArchiveSpansRestarts(t *testing.T) {
	t.Parallel()
	for name, o := range map[string]sandbox.MySQLOptions{
		"raw": {}, "raw without GTIDs": {Version: "8.0", NoGTIDs: true}, "MariaDB": sandbox.MariaDB10.Options(),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o.Args = []string{"--max-binlog-size=4096"}
			m := sandbox.RunMySQL(t, o)
			createApp(t, m)
			f := followFrom(t, m, "latest")
			onServer(t, m, "INSERT INTO app.o(aggregate_id, payload) VALUES ('full', REPEAT('x', 5000 + SLEEP(2)))")
			sandbox.Require(t, m.Restart(t.Context()))
			onServer(t, m, "SET GLOBAL binlog_checksum = NONE")
			insertKeys(t, m, "a")
			sandbox.Require(t, errors.Join(m.Kill(), m.Start(t.Context())))
			insertKeys(t, m, "b")
			sandbox.Require(t, m.Restart(t.Context())) // this begins the oldest file that the server keeps
			f.options.Login.BinlogDir = t.TempDir()
			if m.MariaDB() {
				_, err := m.Archive(t.Context(), f.options.Login.BinlogDir)
				sandbox.Require(t, err)
			} else {
				onServer(t, m, "FLUSH BINARY LOGS")
				sandbox.Require(t, m.CopyRaw(t.Context(), f.options.Login.BinlogDir))
			}
			sandbox.Require(t, m.PurgeAllBut(t.Context(), 2))
			insertKeys(t, m, "c")
			if m.NoGTIDs() {
				f.options.Columns = columnsAt(t, m, f.options.Start)
				f.start(m).awaitHalt(binlog.ReasonPurged, "if the server crashed there")
				f.stop()
				f.options.SkipGap = true
			} else {
				f.options.Lost = func(l loss.Loss) { t.Error("a possible loss:", l) }
			}
			f.start(m).awaitKeys("full", "a", "b", "c")
		})
	}
}

// columnsAt returns today's columns of app.o as those of an earlier position.
func columnsAt(t *testing.T, m *sandbox.MySQL, position *gtid.Set) json.RawMessage {
	f := followFrom(t, m, "latest").start(m)
	f.awaitReading(m)
	f.stop()
	columns, err := f.reader.Columns(position)
	sandbox.Require(t, err)
	return columns
}

// MariaDB encrypts what follows this event. It flags the event when it sends the rest decrypted.
func TestAFileThatMariaDBEncryptedIsNamed(t *testing.T) {
	t.Parallel()
	fixture, err := os.ReadFile("event/testdata/groups.binlog")
	sandbox.Require(t, err)
	fixture[4+17] &^= byte(event.FlagInUse)
	head := 4 + int(binary.LittleEndian.Uint32(fixture[4+9:]))
	for flags, encrypted := range map[event.Flags]bool{0: true, event.FlagIgnorable: false} {
		start := make([]byte, 40)
		start[4], start[9], start[17] = byte(event.TypeStartEncryption), byte(len(start)), byte(flags)
		file := append(editEvents(slices.Concat(fixture[:head], start), func([]byte) {}), fixture[head:]...)
		sizes, err := binlog.ArchivedSizes(file)
		if strings.Contains(err.Error(), "is encrypted") != encrypted || (len(sizes) < 3) != encrypted {
			t.Errorf("with flags %#x: %d events, %v", flags, len(sizes), err)
		}
	}
}

// Events of 16 MiB and more take several packets, and one size needs an empty last packet.
func TestAnArchiveCarriesEventsOfSeveralPackets(t *testing.T) {
	t.Parallel()
	fixture, err := os.ReadFile("event/testdata/groups.binlog")
	sandbox.Require(t, err)
	head := 4
	for range 2 {
		head += int(binary.LittleEndian.Uint32(fixture[head+9:]))
	}
	for _, size := range []int{1<<24 - 3, 1<<24 - 2, 1<<24 - 1} {
		file := append(slices.Clone(fixture[:head]), make([]byte, size+event.HeaderSize+event.ChecksumSize)...)
		for at, n := head, size; at < len(file); at, n = at+n, len(file)-at-n {
			file[at+4] = byte(event.TypeIgnorable)
			binary.LittleEndian.PutUint32(file[at+9:], uint32(n))
		}
		file[4+17] &^= byte(event.FlagInUse)
		sizes, err := binlog.ArchivedSizes(editEvents(file, func([]byte) {}))
		if !strings.Contains(fmt.Sprint(err), "cut off") || len(sizes) != 4 || sizes[2] != size {
			t.Errorf("an event of %d bytes: read %v, %v", size, sizes, err)
		}
	}
}

// FuzzArchivedFile reads any bytes as an archived file. Its events must be those of the file, and the Reader may end
// only with an error that it can name.
func FuzzArchivedFile(f *testing.F) {
	seeds, _ := filepath.Glob("event/testdata/*.binlog")
	for _, path := range seeds {
		data, err := os.ReadFile(path)
		sandbox.Require(f, err)
		data = data[:min(len(data), 6000)]
		for _, name := range []string{"plain", "a.gz", "a.zst"} {
			packed := filepath.Join(f.TempDir(), name)
			sandbox.Require(f, sandbox.WriteCompressed(packed, data))
			seed, err := os.ReadFile(packed)
			sandbox.Require(f, err)
			f.Add(seed, name == "plain")
		}
	}
	f.Fuzz(func(t *testing.T, data []byte, mend bool) {
		if data = slices.Clone(data); mend && len(data) > 4 { // or few changes would get past the checksums
			whole := 4
			for whole+event.HeaderSize <= len(data) {
				size := int(binary.LittleEndian.Uint32(data[whole+9:]))
				if size < event.HeaderSize+event.ChecksumSize || size > len(data)-whole {
					break
				}
				whole += size
			}
			data[min(4+17, len(data)-1)] &^= byte(event.FlagInUse)
			editEvents(data[:whole], func([]byte) {})
		}
		sizes, _ := binlog.ArchivedSizes(data)
		total := 4
		for _, size := range sizes {
			total += size
		}
		if strings.HasPrefix(string(data), "\xfebin") && total > len(data) {
			t.Fatalf("events of %d bytes came from a file of %d", total, len(data))
		}
		if err := binlog.ReadArchived(t.Context(), data, new(gtid.Set)); err != nil {
			t.Fatal(err)
		}
	})
}
