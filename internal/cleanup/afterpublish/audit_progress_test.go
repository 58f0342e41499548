package afterpublish

import (
	"encoding/binary"
	"fmt"
	"testing"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/internal/testkit/sandbox"
)

// auditedThrough is an audit that has released the rows up to a time.
type auditedThrough time.Time

func (auditedThrough) Releases(gtid.GTID) bool                       { return false }
func (a auditedThrough) ReleasedThrough(catalog.TableName) time.Time { return time.Time(a) }
func (auditedThrough) Unread(catalog.TableName) string               { return "" }

// auditedBut is an audit that has yet to read the rows of a condition.
type auditedBut struct {
	auditedThrough

	unread string
}

func (a auditedBut) Unread(catalog.TableName) string { return a.unread }

func TestRetentionKeepsAnUnauditedRowWithAnOldTime(t *testing.T) {
	t.Parallel()
	x := newOutbox(t, sandbox.SharedMySQL(t), "id INT PRIMARY KEY, published_at DATETIME",
		outbox.Policy{Action: outbox.Mark, Retention: time.Minute})
	x.exec("INSERT INTO o (id) VALUES (1), (2), (3), (4)", "UPDATE o SET published_at = '2020-01-01'")
	x.o.Audit = auditedBut{auditedThrough(time.Now()), "id > 3 OR id = 2"}
	sandbox.Require(t, x.clean())
	x.expect("GROUP_CONCAT(id ORDER BY id) FROM o", "2,4")
}

//tier:slow
func TestDaylightSavingTimeReleasesNoUnauditedRow(t *testing.T) {
	t.Parallel()
	// The zone has gone from UTC to UTC+1 a minute ago.
	change := time.Now().Add(-time.Minute).Unix()
	counts, offsets := [6]int32{3: 1, 4: 2, 5: 1}, "\x01"+"\x00\x00\x00\x00\x00\x00"+"\x00\x00\x0e\x10\x01\x00"+"\x00"
	data := must(binary.Append(append([]byte("TZif"), make([]byte, 16)...), binary.BigEndian, counts))
	zone := must(time.LoadLocationFromTZData("", append(binary.BigEndian.AppendUint32(data, uint32(change)), offsets...)))

	server := sandbox.RunMySQL(t, sandbox.MySQLOptions{})
	for _, zone := range []*time.Location{zone, nil} {
		x := newOutbox(t, server, "id INT PRIMARY KEY, published_at DATETIME",
			outbox.Policy{Action: outbox.Mark, Retention: time.Minute, Zone: zone})
		if zone == nil {
			x.exec("INSERT INTO mysql.time_zone VALUES (9999, 'N')", "INSERT INTO mysql.time_zone_name VALUES ('Z', 9999)",
				"INSERT INTO mysql.time_zone_transition_type VALUES (9999, 0, 0, 0, ''), (9999, 1, 3600, 1, '')",
				fmt.Sprintf("INSERT INTO mysql.time_zone_transition VALUES (9999, %d, 1)", change),
				"SET GLOBAL time_zone = 'Z'")
		}
		x.exec("INSERT INTO o VALUES (1, UTC_TIMESTAMP() - INTERVAL 40 MINUTE), (2, UTC_TIMESTAMP() - INTERVAL 20 MINUTE)")
		for _, c := range []struct {
			through time.Time
			kept    string
		}{{time.Time{}, "1,2"}, {time.Now().Add(-30 * time.Minute), "2"}, {time.Now(), ""}} {
			x.o.Audit = auditedThrough(c.through)
			sandbox.Require(t, x.clean())
			x.expect("GROUP_CONCAT(id ORDER BY id) FROM o", c.kept)
		}
	}
}
