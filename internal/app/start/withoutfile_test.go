package start

import (
	"context"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/app/inspect"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/table/rulehistory"
	"outbox-relay/internal/testkit/sandbox"
	"outbox-relay/router"
)

func fromArguments(t *testing.T, sets ...string) *config.Config {
	t.Helper()
	cfg, err := config.Load(config.Options{File: os.DevNull, Sets: append([]string{
		"name=a-b", "source.address=mysql://u@127.0.0.1:1", "kafka.brokers=127.0.0.1:1", "tables.0.table=a.b",
	}, sets...)})
	sandbox.Require(t, err)
	return cfg
}

// savedBy returns the checkpoint after a run of each configuration, whose table had the given content.
func savedBy(t *testing.T, content rulehistory.Content, runs ...*config.Config) *checkpoint.Checkpoint {
	c := &checkpoint.Checkpoint{Name: "a-b", GTIDSet: new(gtid.Set), Tables: []string{"a.b"}}
	for _, cfg := range runs {
		o := inspect.RuleHistory(cfg)
		o.Contents = func(context.Context, []string) map[string]rulehistory.Content {
			return map[string]rulehistory.Content{"a.b": content}
		}
		c.RuleHistory = o.Continue(t.Context(), c, time.Now())
		c.Time = time.Now()
	}
	return c
}

func TestWhichCheckpointsBelongToTheFile(t *testing.T) {
	t.Parallel()
	own, used, edited := fromArguments(t), fromArguments(t, "tables.0.topic=x"), fromArguments(t, "tables.0.topic=y")
	for name, c := range map[string]struct {
		runs []*config.Config
		file *config.Config
		want bool
	}{
		"the file ran last":             {[]*config.Config{own, used}, used, true},
		"only the file has run":         {[]*config.Config{used}, used, true},
		"the file was edited since":     {[]*config.Config{own, used}, edited, true},
		"the file has never run":        {[]*config.Config{own}, used, false},
		"the command ran last":          {[]*config.Config{used, own}, used, false},
		"the file has the same rules":   {[]*config.Config{own, used}, own, false},
		"the command has new rules":     {[]*config.Config{used}, edited, false},
		"the file is another relay's":   {[]*config.Config{own, used}, fromArguments(t, "name=c", "tables=a.c"), false},
		"the checkpoint has no history": {nil, used, false},
	} {
		h := rulehistory.Decode(savedBy(t, rulehistory.Content{}, c.runs...).RuleHistory)
		if got := savedWithFile(h, own, c.file); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

func TestWhichCheckpointsShowNoRow(t *testing.T) {
	t.Parallel()
	type saved = checkpoint.Checkpoint
	missing := rulehistory.Content{Empty: true}
	for name, c := range map[string]struct {
		content rulehistory.Content
		change  func(*saved)
		want    bool
	}{
		"the table was missing": {missing, func(*saved) {}, true},
		"the table was empty":   {rulehistory.Content{Empty: true, Column: "id"}, func(*saved) {}, false},
		"the table had rows":    {rulehistory.Content{}, func(*saved) {}, false},
		"a row was published":   {missing, func(c *saved) { c.TopicIDs = "cluster topic=id" }, false},
		"a row is waiting":      {missing, func(c *saved) { c.Stalled = new(checkpoint.Stalled) }, false},
		"a row may be lost":     {missing, func(c *saved) { c.Losses = loss.List{{}} }, false},
		"the table was denied":  {missing, func(c *saved) { c.Losses = loss.List{{Reason: loss.StartLatest}} }, true},
		"there is no history":   {missing, func(c *saved) { c.RuleHistory = "" }, false},
	} {
		stored := savedBy(t, c.content, fromArguments(t))
		if c.change(stored); showsNoRow(stored) != c.want {
			t.Errorf("%s: want %t", name, c.want)
		}
	}
}

func TestOnlyNewTablesAreAdvisedASnapshot(t *testing.T) {
	t.Parallel()
	cfg := fromArguments(t, "tables.1.table=a.c", "tables.2.table=a.d", "tables.2.from=latest")
	got := continueStep(cfg, &checkpoint.Checkpoint{Name: "old", Tables: []string{"a.b"}}).Text
	if !strings.HasSuffix(got, " add --set name=old --set tables.1.from=snapshot") {
		t.Errorf("got %q", got)
	}
}

func recordAt(t *testing.T, position string) lastRecord {
	t.Helper()
	r, ok := lastRecordOf(&sarama.ConsumerMessage{
		Topic: "t", Key: []byte("k"), Value: []byte("v"), Headers: []*sarama.RecordHeader{
			{Key: []byte("id"), Value: []byte("1")}, {Key: []byte(router.PositionHeader), Value: []byte(position)},
		},
	}, []string{"id"})
	if !ok || !r.anonymous {
		t.Fatalf("the record at %s is %+v", position, r)
	}
	return r
}

func TestOnlyAnEqualRecordIsOwn(t *testing.T) {
	t.Parallel()
	records := []lastRecord{recordAt(t, "snapshot:a.b:1")}
	for row, want := range map[[4]string]bool{
		{"t", "1", "k", "v"}: true,
		{"u", "1", "k", "v"}: false,
		{"t", "2", "k", "v"}: false,
		{"t", "1", "l", "v"}: false,
		{"t", "1", "k", "w"}: false,
	} {
		rec := router.Record{
			Topic: row[0], Headers: []router.Header{{Key: "id", Value: []byte(row[1])}},
			Key: []byte(row[2]), Value: []byte(row[3]),
		}
		if got := findEqual(records, &rec, "snapshot:a.b:1", []string{"id"}) != nil; got != want {
			t.Errorf("%q: got %t", row, got)
		}
	}
}

func TestWhichStartsMayRepeatAnAnonymousRecord(t *testing.T) {
	t.Parallel()
	const chosen, selected = "binlog.000002:500", "snapshot:a.b:1"
	const before, after = "binlog.000002:200#0", "binlog.000002:900#0"
	position, err := gtid.ParseSet(chosen)
	sandbox.Require(t, err)
	for _, c := range []struct {
		start, kind, record string
		want                bool
	}{
		{"snapshot", "file", selected, true},
		{"snapshot", "file", before, true},
		{"earliest", "file", selected, true},
		{chosen, "file", selected, false},
		{chosen, "file", before, false},
		{chosen, "file", after, true},
		{"2026-03-01T10:00:00Z", "gtid", after, false},
	} {
		cfg := fromArguments(t, "source.start="+c.start, "source.position="+c.kind)
		if got := mayRepeat(cfg, position, recordAt(t, c.record)); got != c.want {
			t.Errorf("%+v: got %t", c, got)
		}
	}
}

func TestAFilePositionNeverShowsARestore(t *testing.T) {
	t.Parallel()
	r := recordAt(t, "binlog.000002:900#0")
	u := &undone{
		c: &checkpoint.Checkpoint{GTIDSet: new(gtid.Set)}, kept: new(gtid.Set),
		writers: map[gtid.UUID]bool{r.gtid.UUID: true}, positions: map[string]bool{},
	}
	if u.add(r); len(u.positions) > 0 {
		t.Errorf("the undone events are %v", u.positions)
	}
}
