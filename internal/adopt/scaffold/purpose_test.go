package scaffold

import (
	"slices"
	"strings"
	"testing"

	"outbox-relay/config"
)

func chosen(keys ...string) func(string) bool {
	return func(key string) bool { return slices.Contains(keys, key) }
}

func TestProductionDeletesOnlyWhereThatIsSafe(t *testing.T) {
	const keyless = "id int, topic char, payload json"
	for name, c := range map[string]struct {
		mode, columns        string
		hasSender, isQueue   bool
		action, step, notice string
	}{
		"a new table":    {columns: statusOutbox, action: config.ActionDelete},
		"another sender": {columns: statusOutbox, hasSender: true, notice: "no cleanup"},
		"a queue":        {columns: statusOutbox, isQueue: true, notice: "no cleanup"},
		"no primary key": {columns: keyless, step: "ALTER TABLE `a`.`second` ADD row_id BIGINT"},
		"polling":        {mode: config.ModePoll, columns: statusOutbox, action: config.ActionMark},
	} {
		t.Run(name, func(t *testing.T) {
			first, second := newTable("a.first", statusOutbox), newTable("a.second", c.columns)
			p := propose(t, c.mode, "", first, second)
			second.isQueue = c.isQueue
			if c.mode != config.ModePoll {
				p.takeOver([]backlog{counted(first, 0), counted(second, 0)})
			}
			p.ForProduction(chosen(), c.hasSender)

			for _, rule := range p.Config.Tables {
				if a := rule.AfterPublish; a.Action != c.action || (a.Retention > 0) != (c.action == config.ActionDelete) {
					t.Errorf("%s has %+v", rule.Table, a)
				}
			}
			wantLine(t, p.Steps, c.step)
			wantLine(t, p.Notices, c.notice)
			if file, _ := p.YAML(); strings.Contains(string(file), "Published rows stay") != (c.notice != "") {
				t.Errorf("the comments do not fit the cleanup:\n%s", file)
			}
		})
	}
}

func TestTheUsersSettingsStand(t *testing.T) {
	p := propose(t, config.ModeBinlog, "", newTable("a.outbox", statusOutbox))
	c := &p.Config
	c.Checkpoint.Store, c.Source.Addresses = config.StoreFile, []string{"a:1", "b:1"}
	p.ForProduction(chosen("checkpoint.store", "source.read_from"), false)
	if c.Checkpoint.Store != config.StoreFile || c.Source.ReadFrom != "" {
		t.Errorf("%+v", c)
	}
}

func TestTheFileRepeatsNoDefault(t *testing.T) {
	for _, forProduction := range []bool{false, true} {
		p := propose(t, config.ModeBinlog, "", newTable("a.outbox", "id serial, aggregate_type text, aggregate_id text, "+
			"event_type text, payload json, headers json, idempotency_key text"))
		defaults := config.Default()
		p.Config.Kafka, p.Config.Audit = defaults.Kafka, defaults.Audit
		if forProduction {
			p.ForProduction(chosen(), false)
		}

		file, _ := p.YAML()
		for _, key := range strings.Fields("compression audit create_topics headers {aggregate preset token_file") {
			if strings.Contains(string(file), key) {
				t.Errorf("the file mentions %s:\n%s", key, file)
			}
		}
	}
}

func TestAnEventHasAnIDThatSpringDoesNotReplace(t *testing.T) {
	for columns, want := range map[string]string{
		"id serial, payload json":                "id outbox_id",
		"id serial, payload json, event_id char": "id event_id",
		"id serial, aggregate_type char, aggregate_id char, event_type char, payload json": "", // the preset adds it
	} {
		var names []string
		for _, h := range propose(t, config.ModeBinlog, "", newTable("a.outbox", columns)).Config.Tables[0].Headers {
			names = append(names, h.Name)
		}
		if got := strings.Join(names, " "); got != want {
			t.Errorf("the rule for (%s) has the headers %q, want %q", columns, got, want)
		}
	}
}

func TestOmittedRowsAreAWarning(t *testing.T) {
	outbox := newTable("a.outbox", "id serial, payload json")
	p := propose(t, config.ModeBinlog, "", outbox)
	p.takeOver([]backlog{counted(outbox, maxCounted)})
	wantLine(t, p.Notices, "at least 100000 rows of a.outbox from before init will NOT be published")
	wantLine(t, p.Steps, "")
}

func TestCommentsFitTheScreenAndRepeatNoMessage(t *testing.T) {
	outbox := newTable("a.outbox", statusOutbox)
	p := propose(t, config.ModeBinlog, "", outbox)
	outbox.note("%s", strings.Repeat("a ", 200))
	outbox.warn("said elsewhere")
	p.ask(outbox, "said elsewhere")
	p.ForProduction(chosen(), false)

	file, _ := p.YAML()
	lines := strings.Split(string(file), "\n")
	wantLine(t, lines, "# Not ready")
	for _, line := range lines {
		if len(line) > 120 || strings.Contains(line, "said elsewhere") {
			t.Error(line)
		}
	}
}

func TestASnapshotOfSentRowsIsAWarning(t *testing.T) {
	for _, c := range []struct{ mode, start, where, notice string }{
		{config.ModeBinlog, config.StartSnapshot, "", "a.outbox AGAIN"},
		{config.ModeBinlog, config.StartSnapshot, "status = 'NEW'", ""},
		{config.ModeBinlog, config.StartLatest, "", ""},
		{config.ModePoll, config.StartSnapshot, "", ""},
	} {
		outbox := newTable("a.outbox", statusOutbox)
		p := propose(t, c.mode, "", outbox)
		p.Config.Source.Start, outbox.rule.Snapshot.Where = c.start, c.where
		p.warnOfRepeats(outbox)
		wantLine(t, p.Notices, c.notice)
	}
}
