//tier:long

package main

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/IBM/sarama"

	"outbox-relay/internal/adopt/watch"
)

// canalRecord imitates the flat message of one statement.
func canalRecord(events ...orderEvent) *sarama.ProducerMessage {
	var rows []string
	for _, e := range events {
		rows = append(rows, fmt.Sprintf(`{"id":"%d","aggregate_id":%q,"payload":%q}`, e.n, e.order, e.payload()))
	}
	return sentRecord(events[0].order, `{"type":"INSERT","data":[`+strings.Join(rows, ",")+`]}`)
}

func TestWatchAndTheComparisonSeeIntoCanalsRecords(t *testing.T) {
	s, events := sharedWatchSite(t, pollerColumns+"TEXT"), orderEvents(63)
	s.insertEach(events[:60], plainRow)
	s.sendEach(events[:60], func(e orderEvent) *sarama.ProducerMessage { return canalRecord(e) })

	s.want(0, s.replica, nil)
	holds(t, s.initWithoutEdit(), []string{`"data":[{{"id":{id|json},`})

	s.insertEach(events[60:], plainRow)
	batch := canalRecord(events[60:]...)
	batch.Topic = s.topic
	s.send(batch)
	s.want(0, s.replica, nil, "--id", "value:$.data[0].id")
	holds(t, s.exits(1, s.asRelay("check", "--topics", s.topic)...), []string{"1 row, in $.data[1], $.data[2];"})
}

func TestOneMemberDoesNotDiscardTheEnvelope(t *testing.T) {
	s, events := sharedWatchSite(t, pollerColumns+"JSON NOT NULL"), orderEvents(60)
	s.insertEach(events, plainRow)
	s.sendEach(events, func(e orderEvent) *sarama.ProducerMessage {
		const envelope = `{"eventId":%d,"orderKey":%q,"body":%s,"sentAt":"2026-07-01T12:00:00.%06dZ"}`
		return sentRecord(e.order, fmt.Sprintf(envelope, e.n, e.order, e.payload(), 7919*e.n))
	})

	c := s.start(s.initCommand("--brokers", s.k.Addrs()[0], "--topics", s.topic)...)
	if code := c.wait(); code != 1 {
		t.Errorf("init exits %d", code)
	}
	holds(t, c.out.String(), []string{"$.sentAt", `{{"eventId":{id},"orderKey":{aggregate_id|json},"body":{payload}}}`})

	s.useConfig(c.out.String())
	out := s.exits(1, s.asRelay("check", "--topics", s.topic)...)
	holds(t, out, []string{"60 rows, in $.sentAt;"})
	wantCount(t, out, "2026-07-01", 0)
}

func TestWatchPrintsTheCommandThatPublishesALostRow(t *testing.T) {
	s, events := sharedWatchSite(t, pollerColumns+"JSON"), orderEvents(9)
	s.insertEach(events, plainRow)
	s.sendEach(slices.Delete(events, 4, 5), plainRecord)
	s.want(1, s.reader, findings{watch.Missing: {"5"}})

	out := s.exits(1, s.command(s.reader)...)
	advice := regexp.MustCompile(`outbox-relay (verify .*)`).FindStringSubmatch(out)
	if advice == nil {
		t.Fatalf("no command in %s", out)
	}

	s.useConfig(s.rule(s.plainRule(""), "fnv1a"))
	now := query(t, s.m, "SELECT @@global.gtid_executed")
	s.exits(0, s.asRelay("run", "--until-caught-up", "--set", "source.start="+now)...)
	s.exits(0, s.asRelay(strings.Fields(strings.Replace(advice[1], "<ids>", "5 --yes", 1))...)...)

	s.want(0, s.reader, nil)
	wantCount(t, s.exits(0, s.command(s.reader)...), "--repair", 0)
}
