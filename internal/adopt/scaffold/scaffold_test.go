package scaffold

import (
	"errors"
	"strings"
	"testing"

	"outbox-relay/binlog/gtid"
	"outbox-relay/config"
	"outbox-relay/internal/mysql/catalog"
)

func TestTheServersSettingsChooseTheSource(t *testing.T) {
	for settings, want := range map[string]string{ // log_bin, binlog_format, gtid_mode, version
		"ON ROW ON 8.4.2":           "",
		"ON ROW OFF 8.4.2":          config.PositionFile,
		"ON ROW OFF 11.4-MariaDB":   "",
		"OFF ROW ON 8.4.2":          config.ModePoll,
		"ON MIXED OFF 11.4-MariaDB": config.ModePoll,
	} {
		s := strings.Fields(settings)
		p := &Proposal{notes: map[string][]string{}}
		p.chooseSource(map[string]string{"log_bin": s[0], "binlog_format": s[1], "gtid_mode": s[2], "version": s[3]})
		if got := p.Config.Source.Mode + p.Config.Source.Position; got != want {
			t.Errorf("%s: %q, want %q", settings, got, want)
		}
	}
}

func TestWithoutAPositionTheStartIsASnapshot(t *testing.T) {
	for _, err := range []error{nil, errors.New("denied")} {
		p := &Proposal{notes: map[string][]string{}}
		p.StartAt(new(gtid.Set), err)
		if p.Config.Source.Start != config.StartSnapshot {
			t.Errorf("with error %v the start is %q", err, p.Config.Source.Start)
		}
	}
}

func TestRulesAreGuessedFromColumnsAndSamples(t *testing.T) {
	const plain = "id serial, payload json"
	of := func(columns string) *table { return newTable("a.outbox", columns) }
	for name, c := range map[string]struct {
		table      *table
		rule, step string // the rule is its preset, topic, key and value
	}{
		"the preset under other names": {
			of("id serial, aggregateType char, aggregateId int, eventType char, payload json"),
			"outbox", "",
		},
		"a topic and a key": {of(plain + ", topic char, msg_key char"), "none {topic|topic} {msg_key} {payload}", ""},
		"no key":            {of(plain), "none {@table|topic} {id} {payload}", ""},
		"a key in every payload": {
			of(plain).with("payload", `{"orderId":1,"eventId":1}`, `{"orderId":2,"eventId":2,"userId":1}`),
			"none {@table|topic} {payload->>$.orderId|or:id} {payload}", "",
		},
		"two possible keys": {
			of(plain).with("payload", `{"aId":1,"bId":1}`, `{"aId":1,"bId":2}`),
			"none {@table|topic} {payload->>$.bId|or:id} {payload}", "the key may be any of",
		},
		"two possible payloads": {
			of("id serial, body json, data json"), "none {@table|topic} {id} {body}", "any of body, data",
		},
		"a payload known by its values": {
			of("id serial, note text, doc text").with("note", "hi").with("doc", "{}"), "none {@table|topic} {id} {doc}", "",
		},
		"a swapped UUID": {
			of("id uuid, payload json").with("id", "11EEB0C2D3A4F5E69ABC0242AC120002"),
			"none {@table|topic} {id|uuid} {payload}", "look swapped",
		},
		"a framework": {
			of("id serial, topic char, message text, key char, partition_key char"), "none {topic} {key} {message}", "",
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := propose(t, config.ModeBinlog, "", c.table)
			r := p.Config.Tables[0]
			if got := strings.TrimSpace(strings.Join([]string{r.Preset, r.Topic, r.Key, r.Value}, " ")); got != c.rule {
				t.Errorf("got %s, want %s", got, c.rule)
			}
			wantLine(t, p.Steps, c.step)
		})
	}
}

func TestPollingMarksOnlyByAStatusThatItUnderstands(t *testing.T) {
	of := func(column string) *table { return newTable("a.outbox", "id serial, payload json, "+column) }
	for name, c := range map[string]struct {
		table *table
		want  config.StatusValues
		step  string
	}{
		"usual words": {
			of("state char NEW").with("state", "ERROR", "SENT"),
			config.StatusValues{Pending: "NEW", Published: "SENT", Failed: "ERROR"}, "",
		},
		"a flag":               {of("processed int 0"), config.StatusValues{Pending: "0", Published: "1"}, ""},
		"a time":               {of("sent_at time?"), config.StatusValues{}, ""},
		"an unknown word":      {of("status char NEW").with("status", "HELD"), undecided, "the status is unclear"},
		"a finished default":   {of("status char SENT"), undecided, "the status is unclear"},
		"a flag with a 2":      {of("processed int 0").with("processed", "2"), undecided, "the status is unclear"},
		"the order's status":   {of("order_status char NEW"), undecided, "the status is unclear"},
		"nothing to mark with": {of("n int"), config.StatusValues{}, "ALTER TABLE `a`.`outbox` ADD published_at"},
	} {
		t.Run(name, func(t *testing.T) {
			p := propose(t, config.ModePoll, "", c.table)
			if a := p.Config.Tables[0].AfterPublish; a.Action != config.ActionMark || a.Values != c.want {
				t.Errorf("got %+v, want %+v", a, c.want)
			}
			wantLine(t, p.Steps, c.step)
		})
	}
}

func TestPollingGetsAnOrderOnlyIfTheDefaultMayNotFollowTheInserts(t *testing.T) {
	for columns, want := range map[string]string{
		"id serial, created_at time":                   "",
		"id key, updated_at time, occurred_on time":    "", // the relay finds that column itself
		"id key, seq sequence, created_at time":        "",
		"id number, updated_at time, occurred_on time": "occurred_on",
		"id key, updated_at time":                      "",
	} {
		p := propose(t, config.ModePoll, "", newTable("a.outbox", columns+", payload json, sent_at time?"))
		if got := p.Config.Tables[0].Poll.OrderBy; got != want {
			t.Errorf("%s: by %q, want %q", columns, got, want)
		}
	}
}

func TestPollingDeletesOnlyTheOutboxQueues(t *testing.T) {
	queues := newTable("a.messages", "id serial, body text, headers text, queue_name char, available_at time").
		with("queue_name", "default", "outbox_failed", "shop_outbox")
	r := propose(t, config.ModePoll, "", queues).Config.Tables[0]
	if r.AfterPublish.Action != config.ActionDelete || strings.Join(r.When["queue_name"], " ") != "shop_outbox" ||
		r.Otherwise != config.PolicyIgnore {
		t.Errorf("%+v", r)
	}
}

func counted(t *table, rows rowCount) backlog {
	b := t.backlog()
	b.rows = rows
	return b
}

func TestExistingRowsAreTakenOverOrNamed(t *testing.T) {
	const position = "a position"
	for name, c := range map[string]struct {
		columns           string
		rows              rowCount
		start, step, note string
	}{
		"unsent":            {"id serial, status char NEW", 1, config.StartSnapshot, "", "would now publish 1 row."},
		"empty":             {"id serial, status char NEW", 0, position, "", "look pending"},
		"without a key":     {"id int, status char NEW", 2, position, "2 rows unsent", "needs a primary key"},
		"an unclear status": {"id serial, status char Y", 2, position, "does not show which were sent", "Guessed"},
	} {
		t.Run(name, func(t *testing.T) {
			outbox := newTable("a.outbox", c.columns+", payload json")
			p := propose(t, config.ModeBinlog, "", outbox)
			p.Config.Source.Start = position
			p.takeOver([]backlog{counted(outbox, c.rows)})
			if p.Config.Source.Start != c.start {
				t.Errorf("the start is %q, want %q", p.Config.Source.Start, c.start)
			}
			wantLine(t, p.Steps, c.step)
			wantLine(t, p.notes["tables.0"], c.note)
		})
	}
}

func TestTheFileHasNoPasswordAndNoLineFromAName(t *testing.T) {
	outbox := newTable("a.outbox", "id serial, payload json, n int")
	outbox.column("n").Name = "n\nsink: x"
	outbox.described.Column("n").Name = "n\nsink: x"
	p := propose(t, config.ModeBinlog, "", outbox)
	p.Config.Source.Password.Value = "secret"
	file, err := p.YAML()
	text := string(file)
	if err != nil || strings.Contains(text, "secret") || !strings.Contains(text, "${env:MYSQL_PASSWORD}") ||
		!strings.Contains(text, `n\nsink: x`) {
		t.Errorf("%v\n%s", err, text)
	}
}

func TestDifferentTablesGetDifferentNames(t *testing.T) {
	long := strings.Repeat("o", 60)
	seen := map[string]bool{}
	for _, tables := range [][]catalog.TableName{
		{{Schema: "a", Name: "b"}}, {{Schema: "a", Name: "b"}, {Schema: "a", Name: "c"}},
		{{Schema: "a_", Name: "b"}}, {{Schema: "a%", Name: "b"}},
		{{Schema: "a", Name: long + "1"}}, {{Schema: "a", Name: long + "2"}},
	} {
		name := Name(tables)
		if seen[name] || len(name) > maxName {
			t.Errorf("%v is named %s", tables, name)
		}
		seen[name] = true
	}
}
