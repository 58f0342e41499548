package afterpublish

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"hash/crc32"
	"net"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/testkit/fakemysql"
)

// scriptedServer simulates MySQL in memory, with the table app.o (id, kind, status, published_at). It evaluates no SQL:
// it returns scripted rows, and records the statements that would change the table.
type scriptedServer struct {
	source fakemysql.Source

	mu         sync.Mutex
	results    map[string]string // by a part of the statement; rows are separated by ";", and values by ","
	failures   map[string]uint16 // error codes, by a part of the statement
	statements []string
}

// These parts identify the statements whose results the tests choose.
const (
	selectAges      = "SELECT CONVERT(`id` USING utf8mb4), "
	selectRows      = "SELECT `id`, `kind`, "
	selectRemaining = "LOCK IN SHARE MODE"
	selectColumns   = "information_schema.COLUMNS"
)

var deletesAtOnce = outbox.Policy{Action: outbox.Delete}

// scripted connects the options to a new server, on which status 1 means published and status 2 means failed.
func scripted(o *Options) *scriptedServer {
	s := &scriptedServer{failures: map[string]uint16{}, results: map[string]string{
		"SELECT @@lower_case_table_names <> 0, ": "0,0",
		"SHOW FULL COLUMNS":                      "id,int,,,PRI,,;kind,int,,,,,;status,int,,,,,;published_at,timestamp,,,,,",
		"information_schema.STATISTICS":          "PRIMARY,id,0,BTREE,1,0,0",
		"LIMIT 1 OFFSET":                         "0,0", // the table fits into one window
		"), TIMESTAMPDIFF(SECOND, NOW()":         "0,0", // the server is in UTC
		selectColumns: "id,int,int,NO,PRI,0,0,0,0,0,,0;kind,int,int,NO,,0,0,0,0,0,,0;" +
			"status,int,int,NO,,0,0,0,0,0,,0;published_at,timestamp,timestamp,YES,,0,0,0,0,0,,0",
	}}

	for i := range o.Rules {
		values := &o.Rules[i].Policy.Values
		values.Published, values.Failed = cmp.Or(values.Published, "1"), cmp.Or(values.Failed, "2")
	}
	o.Primary.Login = mysqlconn.Login{Address: "fake:3306", User: "relay", Dial: s.dial}
	o.Primary.Addresses = []string{o.Primary.Login.Address}
	o.OpenReader = func(with binlog.Options) (*binlog.Reader, error) {
		with.Name, with.Heartbeat, with.Memory, with.RowLimit = "fake", time.Hour, 1<<20, 1<<20
		with.Login.Dial = s.source.Dial
		return binlog.New(with)
	}
	return s
}

func (s *scriptedServer) dial(ctx context.Context, network, address string) (net.Conn, error) {
	c, err := new(fakemysql.Source).Dial(ctx, network, address)
	return &scriptedConn{Conn: c, server: s}, err
}

// respond returns the packets of a response, or nil if the statement is not in the script.
func (s *scriptedServer) respond(statement string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.statements = append(s.statements, statement)

	for part, code := range s.failures {
		if strings.Contains(statement, part) {
			return []string{string([]byte{0xff, byte(code), byte(code >> 8)}) + "#HY000scripted failure"}
		}
	}
	for part, rows := range s.results {
		if strings.Contains(statement, part) {
			return resultSet(strings.Split(rows, ";"))
		}
	}
	return nil
}

func resultSet(rows []string) []string {
	const column, eof = "\x03def\x00\x00\x00\x01c\x00\x0c\x2d\x00\x00\x01\x00\x00\xfd\x00\x00\x00\x00\x00",
		"\xfe\x00\x00\x02\x00"
	width := strings.Count(rows[0], ",") + 1
	packets := slices.Concat([]string{string(rune(width))}, slices.Repeat([]string{column}, width), []string{eof})

	for _, values := range rows {
		var packet []byte
		for text := range strings.SplitSeq(values, ",") {
			if text == "NULL" {
				packet = append(packet, 0xfb)
			} else {
				packet = append(append(packet, byte(len(text))), text...)
			}
		}
		packets = append(packets, string(packet))
	}
	return append(packets, eof)
}

// received returns the statements that begin with a prefix.
func (s *scriptedServer) received(prefix string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(s.statements), func(sql string) bool { return !strings.HasPrefix(sql, prefix) })
}

var writtenIDs = regexp.MustCompile("^(?:(DELETE|INSERT) |UPDATE .* SET (`status` = .)?).*?WHERE `\\w+` IN \\((.*?)\\)")

// expectWrites checks all writes so far, which are summarized as in "delete 1, 2; fail 3".
func (s *scriptedServer) expectWrites(t *testing.T, want string) {
	t.Helper()
	verbs := map[string]string{"DELETE": "delete", "INSERT": "archive", "`status` = 1": "mark", "`status` = 2": "fail"}
	var writes []string
	for _, statement := range s.received("") {
		if match := writtenIDs.FindStringSubmatch(statement); match != nil {
			writes = append(writes, verbs[match[1]+match[2]]+" "+match[3])
		} else if strings.HasPrefix(statement, "DELETE") || strings.HasPrefix(statement, "UPDATE") {
			writes = append(writes, statement)
		}
	}

	if got := strings.Join(writes, "; "); got != want {
		t.Errorf("the writes are %q, want %q", got, want)
	}
}

// scriptedConn leaves the login and all statements without a script to package fakemysql.
type scriptedConn struct {
	net.Conn
	server  *scriptedServer
	pending bytes.Buffer
}

func (c *scriptedConn) Write(packet []byte) (int, error) {
	const comQuery = 3
	var response []string
	if packet[3] == 0 && packet[4] == comQuery {
		response = c.server.respond(string(packet[5:]))
	}
	if response == nil {
		return c.Conn.Write(packet)
	}

	for i, payload := range response {
		c.pending.Write(fakemysql.AppendPacket(nil, byte(i+1), []byte(payload)))
	}
	return len(packet), nil
}

func (c *scriptedConn) Read(p []byte) (int, error) {
	if c.pending.Len() > 0 {
		return c.pending.Read(p)
	}
	return c.Conn.Read(p)
}

// logInserts writes a binlog in which transaction n, counted from 1, inserts the rows 10n and 10n+1. Their kinds are 0
// and 1.
func (s *scriptedServer) logInserts(commits ...time.Time) {
	le := binary.LittleEndian
	var stream []byte
	sequence, offset := byte(0), 4
	add := func(kind event.Type, body string) {
		size := event.HeaderSize + len(body) + event.ChecksumSize
		end, flags := 0, event.FlagArtificial
		if kind != event.TypeRotate {
			offset += size
			end, flags = offset, 0
		}
		e := le.AppendUint32(le.AppendUint32([]byte{1, 0, 0, 0, byte(kind), 1, 0, 0, 0}, uint32(size)), uint32(end))
		e = append(le.AppendUint16(e, uint16(flags)), body...)
		sequence++
		stream = fakemysql.AppendPacket(stream, sequence, le.AppendUint32(append([]byte{0}, e...), crc32.ChecksumIEEE(e)))
	}
	number := func(n int64, size int) string { return string(le.AppendUint64(nil, uint64(n))[:size]) }
	zeros := func(n int) string { return strings.Repeat("\x00", n) }

	headerSizes := [43]byte{
		0: event.HeaderSize, event.TypeQuery: 13, event.TypeRotate: 8, event.TypeTableMap: 8, event.TypeIncident: 2,
		event.TypeWriteRowsV1: 8, event.TypeUpdateRowsV1: 8, event.TypeDeleteRowsV1: 8,
		event.TypeWriteRows: 10, event.TypeUpdateRows: 10, event.TypeDeleteRows: 10,
	}
	add(event.TypeRotate, number(4, 8)+"binlog.000001")
	add(event.TypeFormatDescription, number(4, 2)+"9.7.4"+zeros(49)+string(headerSizes[:])+"\x01")

	const twoInts, signsAndNames = "\x02\x03\x03\x00\x00", "\x01\x01\x00\x04\x08\x02id\x04kind"
	uuid, table := must(gtid.Parse(server+"1")).UUID, number(101, 6)+"\x01\x00"
	for i, committed := range commits {
		n := int64(i + 1)
		image := func(kind int64) string { return "\x00" + number(10*n+kind, 4) + number(kind, 4) }
		add(event.TypeGTID, "\x00"+string(uuid[:])+number(n, 8)+"\x02"+zeros(16)+number(committed.UnixMicro(), 7)+
			number(200, 1)+number(90704, 4))
		add(event.TypeQuery, zeros(14)+"BEGIN")
		add(event.TypeTableMap, table+"\x03app\x00\x01o\x00"+twoInts+signsAndNames)
		add(event.TypeWriteRows, table+"\x02\x00\x02\x03"+image(0)+image(1))
		add(event.TypeXID, zeros(8))
	}
	s.source.Streams, s.source.Hold, s.source.Executed = [][]byte{stream}, true, server+"1-100"
}

// insertedRow returns a row of app.o with an id and a kind.
func insertedRow(id, kind byte) *binlog.Row {
	return &binlog.Row{Table: insertedColumns, Cells: []event.Cell{
		{State: event.CellValue, Raw: []byte{id}}, {State: event.CellValue, Raw: []byte{kind}},
	}}
}

var insertedColumns = &event.Table{Schema: "app", Name: "o", HasNames: true, HasSigns: true, Columns: []event.Column{
	{Name: "id", Type: event.ColumnTiny, PrimaryKey: true}, {Name: "kind", Type: event.ColumnTiny},
}}

// simulate runs a subtest with a simulated clock.
func simulate(t *testing.T, name string, test func(*testing.T)) {
	t.Run(name, func(t *testing.T) { synctest.Test(t, test) })
}

// elapse advances the simulated clock, and lets all goroutines finish what is due.
func elapse(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}
