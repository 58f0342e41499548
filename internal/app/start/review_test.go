package start

import (
	"testing"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/router"
)

func TestWhichRecordsARestoreHasUndone(t *testing.T) {
	const rest = "e11fa47-71ca-11e1-9e33-c80aa9429562"
	const source, writer, former = "1" + rest, "2" + rest, "3" + rest
	position, err := gtid.ParseSet(source + ":1-5," + writer + ":1-5," + former + ":1-5")
	sandbox.Require(t, err)
	executed, err := gtid.ParseSet(source + ":1-7")
	sandbox.Require(t, err)
	now := time.Now()

	for name, c := range map[string]struct {
		transaction               string
		recent, templated, dumped bool
		want                      int
	}{
		"the server lacks it":       {transaction: source + ":8", want: 1},
		"of the last row's server":  {transaction: writer + ":6", want: 1},
		"the server has it":         {transaction: source + ":7"},
		"the checkpoint covers it":  {transaction: writer + ":5"},
		"of a former server":        {transaction: former + ":6"},
		"of another source":         {transaction: "4" + rest + ":6"},
		"written since the restore": {transaction: source + ":8", recent: true},
		"in an unused topic":        {transaction: source + ":8", templated: true},
		"after a move by dump":      {transaction: source + ":8", dumped: true},
	} {
		stored := &checkpoint.Checkpoint{
			GTIDSet: position, SourceUUID: source, Last: &checkpoint.Last{GTID: writer + ":5"}, TopicIDs: "cluster other=id",
		}
		if c.dumped {
			stored.GTIDSet = new(gtid.Set)
		}
		record := lastRecord{topic: "t", templated: c.templated, position: c.transaction + "#0"}
		if c.recent {
			record.time = now
		}
		record.gtid, err = gtid.Parse(c.transaction)
		sandbox.Require(t, err)

		u := newUndone(&binlog.Server{Executed: executed}, stored)
		u.before = now
		u.add(record)
		if len(u.positions) != c.want {
			t.Errorf("%s: the undone events are %v", name, u.positions)
		}
	}
}

func TestOnlyARestartBetweenTwoRowsExplainsAReusedID(t *testing.T) {
	before, row := checkpoint.HighestID{CommitMicros: 100e6}, checkpoint.HighestID{CommitMicros: 200e6}
	for second, want := range map[int64]bool{99: false, 100: true, 150: true, 202: true, 203: false} {
		if got := mayBeBetween(time.Unix(second, 0), before, row); got != want {
			t.Errorf("a start at second %d: got %t", second, got)
		}
	}
}

func TestAForgottenCounterMattersOnlyIfItIsTheID(t *testing.T) {
	table := &catalog.Table{Columns: make([]catalog.Column, 2)}
	table.Columns[0].Name, table.Columns[1].Name = "id", "uuid"
	table.Columns[0].AutoIncrement = true

	for column, want := range map[string]bool{"": true, "id": true, "uuid": false, "absent": false} {
		rule := config.Table{Table: config.TableName{Schema: "a", Table: "b"}, Columns: map[string]string{"id": column}}
		cfg := &config.Config{Tables: []config.Table{rule}}
		if got := hasCountedID(cfg, router.TableName{Schema: "a", Name: "b"}, table); got != want {
			t.Errorf("the id is the column %q: got %t", column, got)
		}
	}
}
