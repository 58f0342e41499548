//tier:long

package main

import (
	"crypto/md5"
	"encoding/base64"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"uuid"

	"github.com/IBM/sarama"

	"outbox-relay/internal/adopt/watch"
	"outbox-relay/internal/mysql/sqlname"
	"outbox-relay/internal/testkit/sandbox"
)

// orderEvent is one of the three events of an order. Its numbers overlap the ids of the rows.
type orderEvent struct {
	n                        int // the id of its row
	customer                 int
	order, step, id, rowUUID string
}

func orderEvents(n int) (events []orderEvent) {
	name := func(kind string, i int) string { return uuid.UUID(md5.Sum(fmt.Append(nil, kind, i))).String() }
	for i := range n {
		events = append(events, orderEvent{
			n: i + 1, customer: 1 + i/3*7%n, order: name("order", i/3), step: []string{"Placed", "Paid", "Shipped"}[i%3],
			id: name("event", i), rowUUID: name("row", i),
		})
	}
	return events
}

// payload has other spaces and another order than a JSON column prints.
func (e orderEvent) payload() string {
	return fmt.Sprintf(`{"orderId":%q,"status":%q,"customerId":%d,"total":10.50}`, e.order, e.step, e.customer)
}

func (e orderEvent) payloadWith(member string) string {
	return fmt.Sprintf(`{%q:%q,%s`, member, e.id, e.payload()[1:])
}

// rowValues are those of a row, by column.
type rowValues map[string]any

func (e orderEvent) row(payload string) rowValues {
	return rowValues{"id": e.n, "aggregate_id": e.order, "event_type": e.step, "payload": payload}
}

func (v rowValues) with(column string, value any) rowValues {
	v[column] = value
	return v
}

func (s *watchSite) insertRows(rows ...rowValues) {
	s.t.Helper()
	columns := slices.Sorted(maps.Keys(rows[0]))
	var tuples []string
	for _, row := range rows {
		var values []string
		for _, column := range columns {
			if values = append(values, sqlname.Literal(fmt.Sprint(row[column]))); row[column] == nil {
				values[len(values)-1] = "NULL"
			}
		}
		tuples = append(tuples, "("+strings.Join(values, ", ")+")")
	}
	mysqlExec(s.t, s.m,
		fmt.Sprintf("INSERT INTO %s (`%s`) VALUES %s", s.table, strings.Join(columns, "`, `"), strings.Join(tuples, ", ")))
}

// sentRecord returns a record without a topic. An empty key is null, and headers are names and values in turn.
func sentRecord(key any, value string, headers ...any) *sarama.ProducerMessage {
	m := &sarama.ProducerMessage{Value: sarama.StringEncoder(value)}
	if key != "" {
		m.Key = sarama.StringEncoder(fmt.Sprint(key))
	}
	for h := range slices.Chunk(headers, 2) {
		m.Headers = append(m.Headers, sarama.RecordHeader{Key: fmt.Append(nil, h[0]), Value: fmt.Append(nil, h[1])})
	}
	return m
}

// sendEach sends the record of each event, unless that is nil.
func (s *watchSite) sendEach(events []orderEvent, record func(orderEvent) *sarama.ProducerMessage) {
	s.t.Helper()
	var messages []*sarama.ProducerMessage
	for _, e := range events {
		if m := record(e); m != nil {
			m.Topic = s.topic
			messages = append(messages, m)
		}
	}
	s.send(messages...)
}

func (s *watchSite) insertEach(events []orderEvent, row func(orderEvent) rowValues) {
	s.t.Helper()
	var rows []rowValues
	for _, e := range events {
		rows = append(rows, row(e))
	}
	s.insertRows(rows...)
}

const (
	writtenAt     = ", created_at DATETIME(6) DEFAULT CURRENT_TIMESTAMP(6)"
	pollerColumns = "id BIGINT AUTO_INCREMENT PRIMARY KEY, aggregate_id VARCHAR(64), event_type VARCHAR(40)" +
		writtenAt + ", payload "
	watermillColumns = "`offset` BIGINT AUTO_INCREMENT PRIMARY KEY, uuid VARCHAR(36) NOT NULL, payload JSON, " +
		"metadata JSON" + writtenAt
	modulithColumns = "ID VARCHAR(36) PRIMARY KEY, LISTENER_ID VARCHAR(512), EVENT_TYPE VARCHAR(512), " +
		"SERIALIZED_EVENT VARCHAR(4000), PUBLICATION_DATE TIMESTAMP(6) NOT NULL DEFAULT CURRENT_TIMESTAMP(6), " +
		"COMPLETION_DATE TIMESTAMP(6) NULL, STATUS VARCHAR(20)"
)

func plainRow(e orderEvent) rowValues { return e.row(e.payload()) }

func plainRecord(e orderEvent) *sarama.ProducerMessage { return sentRecord(e.order, e.payload()) }

func forwarderRow(e orderEvent, topic string) rowValues {
	return rowValues{"uuid": e.rowUUID, "metadata": "{}", "payload": fmt.Sprintf(
		`{"destination_topic":%q,"uuid":%q,"payload":%q,"metadata":{"step":%q}}`,
		topic, e.id, base64.StdEncoding.EncodeToString([]byte(e.payload())), e.step)}
}

func forwardedRecord(e orderEvent) *sarama.ProducerMessage {
	return sentRecord("", e.payload(), "_watermill_message_uuid", e.id, "step", e.step)
}

func modulithRow(e orderEvent, payload string) rowValues {
	return rowValues{
		"ID": e.rowUUID, "LISTENER_ID": "events.support.EventExternalizerModuleListener.externalize(java.lang.Object)",
		"EVENT_TYPE": "shop." + e.step, "SERIALIZED_EVENT": payload, "STATUS": "COMPLETED",
		"COMPLETION_DATE": "2020-01-01",
	}
}

// senderShape is how some relay stores and sends events.
type senderShape struct {
	columns string
	row     func(orderEvent) rowValues
	record  func(orderEvent) *sarama.ProducerMessage

	oneEvent bool // of each order
	counted  bool // the events of an order are equal
	opaque   bool // nothing can match them
}

var senderShapes = map[string]senderShape{
	"an id in a header": {
		columns: pollerColumns + "JSON", row: plainRow,
		record: func(e orderEvent) *sarama.ProducerMessage {
			return sentRecord(e.order, e.payload(), "id", e.n)
		},
	},
	"the id as the key": {
		columns: pollerColumns + "TEXT", row: plainRow,
		record: func(e orderEvent) *sarama.ProducerMessage {
			return sentRecord(e.n, e.payload())
		},
	},
	"an id beside an Avro value": {
		columns: pollerColumns + "JSON, event_id CHAR(36)",
		row:     func(e orderEvent) rowValues { return plainRow(e).with("event_id", e.id) },
		record: func(e orderEvent) *sarama.ProducerMessage {
			return sentRecord(e.order, "\x00\x00\x00\x00\x01H"+e.order+e.step, "eventId", e.id)
		},
	},
	"the whole row": {
		columns: pollerColumns + "TEXT", row: plainRow,
		record: func(e orderEvent) *sarama.ProducerMessage {
			return sentRecord("", fmt.Sprintf(`{"id":%d,"aggregateId":%q,"payload":%q}`, e.n, e.order, e.payload()))
		},
	},
	"a row with a schema": {
		columns: pollerColumns + "JSON", row: plainRow,
		record: func(e orderEvent) *sarama.ProducerMessage {
			return sentRecord("", fmt.Sprintf(`{"schema":{},"payload":{"id":%d,"aggregate_id":%q,"event_type":%q}}`,
				e.n, e.order, e.step))
		},
	},
	"a captured INSERT": {
		columns: pollerColumns + "JSON", row: plainRow,
		record: func(e orderEvent) *sarama.ProducerMessage {
			return capturedChange(e, "insert")
		},
	},
	"an eventId in the payload": {
		columns: pollerColumns + "JSON",
		row:     func(e orderEvent) rowValues { return e.row(e.payloadWith("eventId")) },
		record:  func(e orderEvent) *sarama.ProducerMessage { return sentRecord(e.order, e.payloadWith("eventId")) },
	},
	"an id in the payload and a header": {
		columns: pollerColumns + "JSON",
		row:     func(e orderEvent) rowValues { return e.row(e.payloadWith("id")) },
		record:  func(e orderEvent) *sarama.ProducerMessage { return sentRecord(e.order, "\x00\x01", "ref", e.id) },
	},
	"Eventuate's envelope": {
		columns: "id VARCHAR(255) PRIMARY KEY, destination TEXT, headers TEXT, payload TEXT, published SMALLINT DEFAULT 0",
		row: func(e orderEvent) rowValues {
			return rowValues{"id": e.id, "destination": "o", "headers": fmt.Sprintf(`{"ID":%q}`, e.id), "payload": e.payload()}
		},
		record: func(e orderEvent) *sarama.ProducerMessage {
			return sentRecord(e.order, fmt.Sprintf(`{"payload":%q,"headers":{"ID":%q}}`, e.payload(), e.id))
		},
	},
	"Watermill's forwarder": {
		columns: watermillColumns, record: forwardedRecord,
		row: func(e orderEvent) rowValues { return forwarderRow(e, "orders") },
	},
	"Modulith with an id": {
		columns: modulithColumns,
		row:     func(e orderEvent) rowValues { return modulithRow(e, e.payloadWith("eventId")) },
		record:  func(e orderEvent) *sarama.ProducerMessage { return sentRecord(e.order, e.payloadWith("eventId")) },
	},
	"Modulith without an id": {
		columns: modulithColumns, record: plainRecord,
		row: func(e orderEvent) rowValues { return modulithRow(e, e.payload()) },
	},
	"the key and the payload":    {columns: pollerColumns + "TEXT", row: plainRow, record: plainRecord},
	"a JSON column, reformatted": {columns: pollerColumns + "JSON", row: plainRow, record: plainRecord},
	"a payload in a BLOB":        {columns: pollerColumns + "BLOB", row: plainRow, record: plainRecord},
	"only the payload": {
		columns: pollerColumns + "TEXT", row: plainRow,
		record: func(e orderEvent) *sarama.ProducerMessage {
			return sentRecord("", e.payload())
		},
	},
	"the type as the key": {
		columns: pollerColumns + "TEXT", row: plainRow,
		record: func(e orderEvent) *sarama.ProducerMessage {
			return sentRecord(e.step, e.payload())
		},
	},
	"a fresh id for each send": {
		columns: pollerColumns + "JSON", row: plainRow,
		record: func(e orderEvent) *sarama.ProducerMessage {
			return sentRecord(e.order, fmt.Sprintf(`{"eventId":%q,"data":%s}`, uuid.New(), e.payload()), "id", uuid.New())
		},
	},
	"equal payloads under other keys and types": {
		columns: pollerColumns + "JSON",
		row:     func(e orderEvent) rowValues { return e.row("{}") },
		record:  func(e orderEvent) *sarama.ProducerMessage { return sentRecord(e.order, "{}", "type", e.step) },
	},
	"one event for each order": {
		columns: pollerColumns + "JSON", row: plainRow, oneEvent: true,
		record: func(e orderEvent) *sarama.ProducerMessage { return sentRecord(e.order, "\x00\x01") },
	},
	"only the aggregate's id": {
		columns: pollerColumns + "JSON", row: plainRow, counted: true,
		record: func(e orderEvent) *sarama.ProducerMessage { return sentRecord("", e.order) },
	},
	"pickled rows": {
		columns: "id BIGINT AUTO_INCREMENT PRIMARY KEY, message BLOB" + writtenAt, record: plainRecord, opaque: true,
		row: func(e orderEvent) rowValues { return rowValues{"message": "\x04}(orderId" + e.order + e.step} },
	},
	"a stored method call": {
		columns: "id CHAR(36) PRIMARY KEY, invocation TEXT", record: plainRecord, opaque: true,
		row: func(e orderEvent) rowValues {
			return rowValues{"id": e.rowUUID, "invocation": fmt.Sprintf(`{"m":"send","a":[%q,%q]}`, e.order, e.step)}
		},
	},
}

// capturedChange returns a record in Maxwell's format.
func capturedChange(e orderEvent, kind string) *sarama.ProducerMessage {
	return sentRecord(fmt.Sprintf(`{"pk.id":%d}`, e.n), fmt.Sprintf(
		`{"table":"outbox","type":%q,"data":{"id":%d,"aggregate_id":%q,"event_type":%q,"payload":%s}}`,
		kind, e.n, e.order, e.step, e.payload()))
}

// Each shape is watched without flags, beside a healthy sender and beside one that has lost an event.
func TestWatchBesideSendersOfManyShapes(t *testing.T) {
	t.Parallel()
	opaque := 0
	for name, shape := range senderShapes {
		if shape.opaque {
			opaque++
		}
		t.Run(name, func(t *testing.T) { shape.check(sharedWatchSite(t, shape.columns)) })
	}
	if checked := len(senderShapes) - opaque; 100*checked < 85*len(senderShapes) {
		t.Errorf("only %d of %d shapes need no flag", checked, len(senderShapes))
	}
}

func (shape senderShape) check(s *watchSite) {
	t, events := s.t, orderEvents(60)
	if shape.oneEvent {
		events = slices.DeleteFunc(events, func(e orderEvent) bool { return e.step != "Paid" })
	}
	s.insertEach(events, shape.row)
	s.sendEach(events, shape.record)
	if shape.opaque {
		holds(t, s.exits(6, s.command(s.replica)...), []string{"the records have no usable id", "Of 60 rows"})
		return
	}
	if r := s.want(0, s.replica, nil); r.Counts.Delivered != int64(len(events)) {
		t.Errorf("%+v", r)
	}

	lost := events[10]
	s.topic = s.k.NewTopic(t, 3, nil)
	s.sendEach(slices.Delete(events, 10, 11), shape.record)
	r := s.finish(s.start(s.command(s.replica, "--json")...), 1)
	names := []string{fmt.Sprint(lost.n), lost.id, lost.rowUUID, lost.order}
	if shape.counted {
		names = []string{"10", "11", "12"}
	}
	if missing := r.ids(watch.Missing); len(missing) != 1 || !slices.Contains(names, missing[0]) ||
		r.Counts.Delivered != r.Counts.Rows-1 || r.Counts.Reordered+r.Counts.Repeated > 0 {
		t.Errorf("want one of %s missing: %+v", names, r)
	}
}

func TestACustomersNumberIsNotTakenForTheEventsID(t *testing.T) {
	s, events := sharedWatchSite(t, pollerColumns+"TEXT"), orderEvents(60)
	for i := range events {
		events[i].customer += 1000
	}
	events[22].customer = 50 // the id of a row with the same status
	s.insertEach(events, plainRow)
	s.sendEach(events, plainRecord)
	s.want(0, s.replica, nil)
}

func TestWatchSaysThatItMatchesByContent(t *testing.T) {
	s, events := sharedWatchSite(t, pollerColumns+"TEXT"), orderEvents(30)
	s.insertEach(events, plainRow)
	s.sendEach(events, plainRecord)
	s.sendEach(events, plainRecord)
	holds(t, s.exits(0, s.command(s.replica)...), []string{
		"rows are matched by content\n", "column payload is the records' value, and aggregate_id their key\n",
		"row name   column id\n", "\nmissing    0\n", "\nrepeated   30\n", "reordered  0\n",
	})

	s.topic = s.k.NewTopic(t, 3, nil)
	s.sendEach(events[26:], plainRecord)
	holds(t, s.exits(1, s.command(s.replica)...), []string{"\nmissing    26\n"})
}

func TestWatchGivesNoAllClearByAnIDThatRowsShare(t *testing.T) {
	s, events := sharedWatchSite(t, pollerColumns+"TEXT"), orderEvents(30)
	flags := []string{"--id", "key", "--id-column", "aggregate_id"}
	s.insertEach(events, plainRow)
	s.sendEach(slices.Concat(events[:4], events[5:]), plainRecord)
	holds(t, s.exits(1, s.command(s.replica, flags...)...), []string{"1 of 3 rows with this id is missing"})
	s.sendEach(events[3:4], plainRecord) // a repeat, which the key cannot tell from the lost event
	holds(t, s.exits(6, s.command(s.replica, flags...)...), []string{"different rows have the same aggregate_id"})
}

func TestWatchSaysThatItHasNotCheckedOrder(t *testing.T) {
	s, events := sharedWatchSite(t, pollerColumns+"TEXT"), orderEvents(9)
	s.insertEach(events, plainRow)
	events[3], events[4] = events[4], events[3]
	for note, key := range map[string]func(orderEvent) any{
		"the order of records without a key was not checked": func(orderEvent) any { return "" },
		"no two records have the same key":                   func(e orderEvent) any { return e.id },
	} {
		s.topic = s.k.NewTopic(t, 1, nil)
		s.sendEach(events, func(e orderEvent) *sarama.ProducerMessage { return sentRecord(key(e), "", "id", e.n) })
		holds(t, s.exits(0, s.command(s.replica)...), []string{"\nreordered  not checked\n", note})
	}
}

func TestTheRecordOfADeletionHidesNoLoss(t *testing.T) {
	s, events := sharedWatchSite(t, pollerColumns+"JSON"), orderEvents(30)
	s.insertEach(events, plainRow)
	s.sql("DELETE FROM %s")
	for _, kind := range []string{"insert", "update", "delete"} {
		s.sendEach(events, func(e orderEvent) *sarama.ProducerMessage {
			if kind == "insert" && e.n == 10 {
				return nil
			}
			return capturedChange(e, kind)
		})
	}
	s.want(1, s.replica, findings{watch.Missing: {"10"}})
	s.want(1, s.replica, findings{watch.Missing: {"10"}}, "--id", "value:$.data.id")
}

// The table of a worker that has caught up has no unsent row.
func TestWatchAndInitUnderstandATableOfSentRows(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		column       string
		sent, unsent any
		hidesPending bool
	}{
		{"status VARCHAR(20)", "SENT", "PENDING", true},
		{"status TINYINT NOT NULL DEFAULT 0", 1, 0, false},
		{"processed BOOL", 1, 0, false},
		{"published CHAR(1) NOT NULL", "Y", "N", true},
		{"is_pending BOOL DEFAULT 1", 0, 1, false},
		{"completed_at BIGINT", 1700000000, nil, false},
	} {
		t.Run(c.column, func(t *testing.T) {
			s, events := sharedWatchSite(t, pollerColumns+"JSON, "+c.column), orderEvents(12)
			marked := func(value any) func(orderEvent) rowValues {
				return func(e orderEvent) rowValues { return plainRow(e).with(strings.Fields(c.column)[0], value) }
			}
			record := senderShapes["an id in a header"].record
			s.insertEach(events[:10], marked(c.sent))
			s.sendEach(events[:9], record)
			s.want(1, s.replica, findings{watch.Missing: {"10"}})
			if c.hidesPending {
				holds(t, s.exits(1, s.initCommand()...), []string{"start: snapshot", "after_publish.values.pending"})
			} else {
				holds(t, s.exits(0, s.initCommand()...), []string{"start: snapshot", "add --topics"})
			}

			s.insertEach(events[10:11], marked(c.unsent))
			s.insertEach(events[11:], marked(c.sent))
			s.sendEach(events[11:], record)
			s.want(1, s.replica, findings{watch.Missing: {"10"}, watch.Late: {"11"}})
			holds(t, s.exits(6, s.command(s.replica, "--where", "id <> 10")...), []string{"select the others with --where"})
			holds(t, s.exits(0, s.initCommand()...), []string{"The snapshot would now publish 1 row."})
		})
	}
}

func TestWatchLeavesOutRowsThatAreNeverSent(t *testing.T) {
	t.Parallel()
	for name, server := range map[string]func(sandbox.TB) *sandbox.MySQL{
		"MySQL": sandbox.SharedMySQL, "MariaDB": sandbox.MariaDB11.Shared,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			watchWhere(newWatchSite(t, server(t), sandbox.SharedKafka(t), pollerColumns+"JSON, "+
				"scope ENUM('public', 'own') COLLATE utf8mb4_unicode_ci DEFAULT 'public', "+
				"town VARCHAR(9) CHARSET latin1 DEFAULT 'Köln', flag BIT DEFAULT 1"))
		})
	}
}

func watchWhere(s *watchSite) {
	t, events := s.t, orderEvents(30)
	s.insertEach(events, plainRow)
	s.sql("UPDATE %s SET scope = 'own' WHERE id = 3", "DELETE FROM %s WHERE id BETWEEN 10 AND 20")
	s.sendEach(events, func(e orderEvent) *sarama.ProducerMessage {
		if e.step == "Paid" || e.n == 3 || e.n == 13 {
			return nil
		}
		return plainRecord(e)
	})
	const where = `outbox.Scope = 'PUBLIC' AND JSON_UNQUOTE(JSON_EXTRACT(payload, '$.status')) <> 'Paid'
		AND id > 0 AND town = 'KÖLN' AND flag = 1 AND created_at > NOW() - INTERVAL 2 DAY -- of others`
	if r := s.want(1, s.replica, findings{watch.Missing: {"13"}}, "--where", where); r.Counts.Rows != 19 {
		t.Errorf("%+v", r)
	}
	holds(t, s.exits(6, s.command(s.replica, "--where", "FALSE")...), []string{"correct --where"})
	holds(t, s.exits(6, s.command(s.replica, "--where", "nothing = 1")...), []string{"Unknown column"})
}

func TestModulithsOwnListenersAreLeftOut(t *testing.T) {
	s, events := sharedWatchSite(t, modulithColumns), orderEvents(9)
	s.insertEach(events, func(e orderEvent) rowValues { return modulithRow(e, e.payload()) })
	s.insertEach(events, func(e orderEvent) rowValues {
		return modulithRow(e, e.payload()).with("ID", e.id).with("LISTENER_ID", "shop.Stock.on(shop.Placed)")
	})
	s.sendEach(events, plainRecord)
	s.want(0, s.replica, nil)

	c := s.start(s.initCommand("--set", "source.start=snapshot")...)
	c.wait()
	holds(t, c.err.String(), []string{"writes no row for an event without a listener", `id = "outbox-relay"`})
	s.useConfig(c.out.String())
	s.insertRows(modulithRow(events[0], events[0].payload()).with("ID", "after").with("LISTENER_ID", "outbox-relay"))
	wantCount(t, s.exits(0, s.asRelay("run", "--dry-run", "--until-caught-up")...), `{"topic":`, len(events)+1)
}

func TestTraceAndVerifyTakeThePathThatWatchPrints(t *testing.T) {
	s, events := sharedWatchSite(t, pollerColumns+"JSON"), orderEvents(9)
	shape, lost := senderShapes["an eventId in the payload"], events[4]
	s.insertEach(events, shape.row)
	s.sendEach(slices.Delete(events, 4, 5), shape.record)
	column := s.want(1, s.replica, findings{watch.Missing: {lost.id}}).ID.Column
	s.useConfig(s.rule(fmt.Sprintf(`topic: %s, key: "{aggregate_id}", value: "{payload}"`, s.topic), "fnv1a"))
	s.exits(0, s.asRelay("run", "--until-caught-up", "--set", "source.start="+
		query(t, s.m, "SELECT @@global.gtid_executed"))...)
	holds(t, s.exits(0, s.asRelay("verify", "--key", column, "--ids", lost.id, "--strict", "--repair", "--yes")...),
		[]string{"Rows to publish: 1."})
	holds(t, s.exits(0, s.asRelay("trace", lost.id, "--column", column)...), []string{" id 5, from the table"})
	s.sql("DELETE FROM %s WHERE id = 5")
	holds(t, s.exits(0, s.asRelay("trace", lost.id, "--column", "payload->>$.eventId", "--since", "1m")...),
		[]string{" id 5, from the binlog"})
}

func TestTraceAndVerifyTakeTheKeyThatNamesRows(t *testing.T) {
	s := sharedWatchSite(t, "shop CHAR(2), id INT, aggregate_id CHAR(36), event_type TEXT, payload JSON, "+
		"PRIMARY KEY (shop, id)"+writtenAt)
	events := orderEvents(10)
	s.insertEach(events, func(e orderEvent) rowValues { return plainRow(e).with("id", e.n/2).with("shop", e.n%2) })
	s.sendEach(slices.Delete(events, 4, 5), plainRecord)
	holds(t, s.exits(1, s.command(s.replica)...), []string{"row name   column shop/id\n", "missing    1/2 of "})
	s.useConfig(s.rule(fmt.Sprintf(`topic: %s, key: "{aggregate_id}", value: "{payload}"`, s.topic), "fnv1a"))
	s.exits(0, s.asRelay("run", "--until-caught-up")...)
	s.exits(0, s.asRelay("verify", "--key", "shop/id", "--ids", "1/2")...)
	wantCount(t, s.exits(0, s.asRelay("trace", "1/2", "--column", "shop/id")...), ", from the table", 1)
}
