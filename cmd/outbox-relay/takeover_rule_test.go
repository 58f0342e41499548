//tier:long

package main

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/internal/testkit/sandbox"
)

// initWithoutEdit returns the unwrapped messages and the file of init --topics, once check --topics has passed.
func (s *watchSite) initWithoutEdit() string {
	s.t.Helper()
	c := s.start(s.initCommand("--brokers", s.k.Addrs()[0], "--topics", s.topic+"*")...)
	if c.wait() != 0 {
		s.t.Fatal(c.out.String(), c.err.String())
	}
	s.t.Log(c.out.String())

	s.useConfig(c.out.String())
	s.exits(0, s.asRelay("check", "--topics", s.topic+"*")...)
	return strings.ReplaceAll(c.err.String(), "\n  ", " ") + c.out.String()
}

func (e orderEvent) booked() time.Time {
	return time.Date(2026, 7, 1, 12, 0, e.n, 250_000_000, time.UTC)
}

func datedRow(e orderEvent) rowValues {
	return plainRow(e).with("booked", e.booked().Format(time.DateTime+".000"))
}

func TestInitWritesTheRuleThatTheRecordsProve(t *testing.T) {
	t.Parallel()
	const datedColumns = pollerColumns + "JSON, booked DATETIME(6)"

	for name, c := range map[string]struct {
		columns string
		row     func(orderEvent) rowValues
		record  func(orderEvent) *sarama.ProducerMessage
		want    []string
	}{
		"headers": {
			pollerColumns + "JSON", plainRow,
			func(e orderEvent) *sarama.ProducerMessage {
				return sentRecord(e.customer, e.payload(), "eventType", e.step,
					"${env:UNSET}", `${env:UNSET} {payload} "a": #b`, "null", "~", "<<", " *x ")
			},
			[]string{`key: "{payload->>$.customerId}"`, `{name: eventType, value: "{event_type}"}`},
		},
		"no key": {
			"id SERIAL PRIMARY KEY, payload JSON",
			func(e orderEvent) rowValues { return rowValues{"payload": e.payload()} },
			func(e orderEvent) *sarama.ProducerMessage { return sentRecord("", e.payload()) },
			[]string{"null_key: allow"},
		},
		"no payload column": {
			"id SERIAL PRIMARY KEY, event_id CHAR(36), customer INT",
			func(e orderEvent) rowValues { return rowValues{"event_id": e.id, "customer": e.customer} },
			func(e orderEvent) *sarama.ProducerMessage {
				return sentRecord(e.customer, fmt.Sprintf(`{"eventId":%q,"customer":%d}`, e.id, e.customer))
			},
			[]string{`"eventId":{event_id|json}`},
		},
		"times": {
			datedColumns, datedRow,
			func(e orderEvent) *sarama.ProducerMessage {
				return sentRecord(e.order, e.payload(), "at", e.booked().Format("2006-01-02T15:04:05.000Z"),
					"ms", e.booked().UnixMilli())
			},
			[]string{"{booked|iso8601:3}", "{booked|epoch_ms}"},
		},
		"CloudEvents": {
			datedColumns, datedRow,
			func(e orderEvent) *sarama.ProducerMessage {
				return sentRecord(e.order, e.payload(), "ce_specversion", "1.0", "ce_id", e.n, "ce_source", "/shop",
					"ce_type", e.step, "ce_time", e.booked().Format(time.RFC3339))
			},
			[]string{"preset: cloudevents", "source: /shop", `subject: ""`, "timestamp: booked"},
		},
		"Debezium's table with a worker": {
			"id CHAR(36) PRIMARY KEY, aggregatetype CHAR(9) DEFAULT 'Order', aggregateid TEXT, type TEXT, payload JSON",
			func(e orderEvent) rowValues {
				return rowValues{"id": e.id, "aggregateid": e.order, "type": e.step, "payload": e.payload()}
			},
			typedRecord,
			[]string{"preset: none", `key: "{aggregateid}"`, `{name: id, value: "{id}"}`},
		},
	} {
		t.Run(name, func(t *testing.T) {
			s, events := sharedWatchSite(t, c.columns), orderEvents(60)
			s.insertEach(events, c.row)
			s.sendEach(events, c.record)

			holds(t, s.initWithoutEdit(), c.want)
		})
	}
}

func TestAnEmptyPartitionKeyDoesNotPassTheComparison(t *testing.T) {
	s, events := sharedWatchSite(t, pollerColumns+"JSON, partition_key CHAR(36) NOT NULL DEFAULT ''"), orderEvents(60)
	s.insertEach(events, plainRow)
	s.sendEach(events, plainRecord)

	s.compareRule(1, s.plainRule(`, partition_key: "{partition_key}"`), "fnv1a", "remove partition_key")
	wantCount(t, s.initWithoutEdit(), "partition_key: ", 0)
	wantCount(t, s.exits(0, s.initCommand()...), "partition_key: ", 0)
}

func TestInitNamesBothTopicsThatFitTheOnlyType(t *testing.T) {
	s, events := sharedWatchSite(t, pollerColumns+"JSON, aggregate_type VARCHAR(9) DEFAULT 'invoice'"), orderEvents(60)
	prefix := s.topic
	s.topic += ".invoice"
	sandbox.Require(t, s.k.CreateTopic(t.Context(), s.topic, 3, 0, nil))
	s.insertEach(events, plainRow)
	s.sendEach(events, plainRecord)

	holds(t, s.initWithoutEdit(), []string{
		fmt.Sprintf("and topic: %q", s.topic), fmt.Sprintf("  topic: %q\n", prefix+".{aggregate_type}"),
	})
}

func TestInitWritesARuleForEachTopicOfAList(t *testing.T) {
	s, events := sharedWatchSite(t, pollerColumns+"JSON, status CHAR(9) DEFAULT 'PENDING'"), orderEvents(61)
	s.insertEach(events, plainRow)
	s.sql("UPDATE %s SET status = 'SENT' WHERE id <= 60")
	sales, billing := s.topic, s.topic+".billing"
	sandbox.Require(t, s.k.CreateTopic(t.Context(), billing, 3, 0, nil))
	for _, s.topic = range []string{billing, sales} {
		s.sendEach(events[:60], func(e orderEvent) *sarama.ProducerMessage {
			if (e.step == "Paid") != (s.topic == billing) {
				return nil
			}
			return plainRecord(e)
		})
	}

	holds(t, s.initWithoutEdit(), []string{"event_type: [Placed, Shipped]", "event_type: [Paid]"})
}

func TestInitSendsDebeziumsUsersToTheirCommand(t *testing.T) {
	s, events := sharedWatchSite(t, pollerColumns+"JSON"), orderEvents(30)
	s.insertEach(events, plainRow)
	s.sendEach(events, func(e orderEvent) *sarama.ProducerMessage {
		return sentRecord(e.order, e.payload(), "id", e.n, "__debezium.context.runId", events[0].id)
	})

	out := s.exits(1, s.initCommand("--brokers", s.k.Addrs()[0], "--topics", s.topic)...)
	holds(t, out, []string{"config from-debezium"})
	wantCount(t, out, "add to headers", 0)
}

func TestATimeIsPrintedAlikeHoweverItsRowIsRead(t *testing.T) {
	s := sharedWatchSite(t, "id SERIAL PRIMARY KEY, wall DATETIME(6), stamp TIMESTAMP(3) NULL, never DATETIME")
	before := query(t, s.m, "SELECT @@global.gtid_executed")
	s.sql("SET time_zone = '+05:30'",
		"INSERT INTO %s VALUES (1, '2026-07-01 14:00:00.123999', '2026-07-01 17:30:00.5', NULL)",
		"SET time_zone = DEFAULT")
	const value = "{wall|from_zone:Europe/Berlin|iso8601:3} {stamp|iso8601} {stamp|epoch_ms} {never|iso8601|json}"
	settings := fmt.Sprintf(`topic: %s, key: "{id}", value: %q, after_publish: {action: delete}`, s.topic, value)
	rule := s.rule(settings, "murmur2")

	for _, source := range []string{"start: snapshot", fmt.Sprintf("start: %q", before), "mode: poll"} {
		s.useConfig(strings.Replace(rule, "start: snapshot", source, 1))
		out := s.exits(0, s.asRelay("run", "--dry-run", "--until-caught-up")...)
		holds(t, out, []string{"2026-07-01T12:00:00.123Z 2026-07-01T12:00:00.5Z 1782907200500 null"})
	}
}
