package watch

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/IBM/sarama"

	binlogevent "outbox-relay/binlog/event"
	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/readback/outboxread"
)

// memorySite has the rows of a binlog and the records of one partition, and runs a Watcher's rounds on them.
type memorySite struct {
	*Watcher

	t       *testing.T
	layout  *binlogevent.Table
	rowList []*outboxread.Row
	records []*sarama.ConsumerMessage

	readRows, readRecords int
}

func newMemorySite(t *testing.T) *memorySite {
	const utf8mb4 = 255
	s := &memorySite{t: t, layout: new(binlogevent.Table), Watcher: &Watcher{alone: aloneTally{}}}
	s.Table = Table{Columns: []string{"id", "aggregate_id", "payload"}, Key: []string{"id"}, IDColumns: []string{"id"}}
	for _, name := range s.Table.Columns {
		s.layout.Columns = append(s.layout.Columns,
			binlogevent.Column{Name: name, Type: binlogevent.ColumnVarchar, Meta: 4000, Collation: utf8mb4})
	}
	s.Request = Request{Since: time.Now().Add(-time.Hour), Late: time.Minute, Progress: new(outboxread.Progress)}
	s.TempDir = t.TempDir()
	only := &topic{name: "events"}
	only.partitions = []*partition{{topic: only, scan: new(kafkaread.Scan)}}
	s.topics = &topics{list: []*topic{only}, partitions: only.partitions}
	s.rows = &rowSource{Options: &s.Options}
	s.judge = newJudge(s.Watcher)
	t.Cleanup(func() { s.judge.ledger.close() })
	return s
}

// at returns a time after the start of the period.
func (s *memorySite) at(seconds int) time.Time {
	return s.Since.Add(time.Duration(seconds) * time.Second)
}

func (s *memorySite) insert(second int, values ...any) {
	row := &outboxread.Row{FromBinlog: true, Micros: s.at(second).UnixMicro()}
	row.Table = s.layout
	for _, v := range values {
		row.Cells = append(row.Cells, binlogevent.Cell{State: binlogevent.CellValue, Raw: fmt.Append(nil, v)})
	}
	s.rowList = append(s.rowList, row)
}

// send takes the names and values of headers in turn.
func (s *memorySite) send(second int, key, value string, headers ...string) {
	m := &sarama.ConsumerMessage{
		Key: []byte(key), Value: []byte(value), Offset: int64(len(s.records)), Timestamp: s.at(second),
	}
	for h := range slices.Chunk(headers, 2) {
		m.Headers = append(m.Headers, &sarama.RecordHeader{Key: []byte(h[0]), Value: []byte(h[1])})
	}
	s.records = append(s.records, m)
}

// choose reports whether rows and records can be matched.
func (s *memorySite) choose() bool {
	sampler := &rowSampler{chooser: newChooser(s.ID, s.Table.IDColumns), Options: &s.Options}
	for _, m := range s.records[:min(len(s.records), sampledRecords)] {
		sampler.addRecord(sampler.sampleRecord(m))
	}
	for _, row := range s.rowList {
		if errors.Is(sampler.visit(row), errEnough) {
			break
		}
	}
	chosen, found := sampler.choose()
	s.Matching = chosen.Matching
	return found
}

// round returns the report on what is new, and its findings by kind.
func (s *memorySite) round() (*Report, map[Kind][]Finding) {
	s.t.Helper()
	ctx := s.t.Context()
	must := func(err error) {
		s.t.Helper()
		if err != nil {
			s.t.Fatal(err)
		}
	}
	s.judge.began = time.Now().UnixMicro()
	for ; s.readRows < len(s.rowList); s.readRows++ {
		must(s.addRow(ctx, s.rowList[s.readRows]))
	}
	for ; s.readRecords < len(s.records); s.readRecords++ {
		must(s.addRecord(ctx, s.topics.partitions[0], s.records[s.readRecords]))
	}
	must(s.judge.takeSurvey(ctx, time.Now()))
	report, err := s.judge.conclude(ctx)
	must(err)
	defer report.Close()
	s.annotate(report)
	s.alone.addTo(report)
	findings := map[Kind][]Finding{}
	must(report.Each(ctx, func(f *Finding) error {
		findings[f.Kind] = append(findings[f.Kind], *f)
		return nil
	}))
	return report, findings
}
