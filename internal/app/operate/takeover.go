package operate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/adopt/scaffold"
	"outbox-relay/internal/adopt/takeover"
	"outbox-relay/internal/adopt/watch"
	"outbox-relay/internal/app/check"
	"outbox-relay/internal/app/inspect"
	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/kafka/admin"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/readback/outboxread"
	"outbox-relay/internal/support/quote"
	"outbox-relay/internal/table/outbox"
	"outbox-relay/router"
)

// maxCompared is how many tables with rows are compared with the old sender's records. A pattern may match thousands.
const maxCompared = 20

// OldSender is the sender that the relay is to replace.
type OldSender struct {
	Topics   []string // names, or patterns with *; none if nothing is to be compared
	Payloads bool     // may be shown
	Progress *outboxread.Progress
	Pending  []string // the SQL conditions of the rows that it has yet to send, if the user has named them

	pendingIn     map[config.TableName]string   // those, by the table that they apply to
	snapshotWhere func(router.TableName) string // see check.ComingSnapshot; nil in init, which has yet to write it
}

// comparedTable is the comparison of one table. Either field after its name is set.
type comparedTable struct {
	name     router.TableName
	result   *takeover.Result
	unpaired *watch.UnpairedError
}

// senderComparison is how the rules compare with the old sender's records.
type senderComparison struct {
	tables  []comparedTable
	omitted int       // tables, because of maxCompared
	since   time.Time // of the compared records
}

// Check compares the records of the rules with those of the old sender.
func (s OldSender) Check(ctx context.Context, cfg *config.Config) []preflight.Item {
	var stored *checkpoint.Checkpoint
	if found, err := setup.ReadCheckpoint(ctx, cfg); err == nil { // another check reports the error
		stored = found
	}
	s.snapshotWhere = func(table router.TableName) string { return check.ComingSnapshot(cfg, table, stored) }

	c, err := s.compare(ctx, cfg)
	if err == nil {
		c.unpairBorrowers()
	}
	return s.items(ctx, cfg, c, err)
}

// unpairBorrowers drops the results that would advise a table to publish to the topics of another.
func (c *senderComparison) unpairBorrowers() {
	for i, t := range c.tables {
		for _, owner := range c.tables {
			if t.result != nil && owner.result != nil && t.result.Borrows(owner.result) {
				reason := "the records that resemble its rows belong to " + owner.name.String()
				c.tables[i] = comparedTable{name: t.name, unpaired: &watch.UnpairedError{Reason: reason}}
			}
		}
	}
}

func (s OldSender) compare(ctx context.Context, cfg *config.Config) (*senderComparison, error) {
	polls := cfg.Source.Polls()
	cfg, err := withReadableBinlog(ctx, cfg)
	if err != nil {
		return nil, err
	}
	h, err := inspect.Open(ctx, cfg, s.Progress)
	if err != nil {
		return nil, err
	}
	defer h.Close()
	s.Progress.Begin("reading the existing publisher's records")
	recent, err := watch.ReadRecent(ctx, h.Cluster(), s.Topics, takeover.FromRelay)
	switch {
	case err != nil:
		return nil, err
	case len(recent.Records) == 0 && recent.Skipped > 0:
		return nil, errors.New("the recent records in these topics are all the relay's own; after a takeover, use verify")
	case len(recent.Records) == 0:
		return nil, errors.New("these topics have no records; correct --topics, or let the existing publisher " +
			"send some rows")
	}
	own := h.ReaderConfig()
	own.Source.OnStatementWrite, own.Source.OnUnknownXA = config.PolicyIgnore, config.PolicySkip
	o := takeover.Options{
		Records: recent, Partitioner: cmp.Or(cfg.Kafka.Partitioner, config.Default().Kafka.Partitioner),
		IsDebezium: func(rule int) bool { return cfg.Tables[rule].Preset == config.PresetDebezium },
		HasOthers:  slices.ContainsFunc(cfg.Tables, func(t config.Table) bool { return t.Table != cfg.Tables[0].Table }),
	}
	o.Rows, o.Progress = inspect.WithBinlog(h.Rows(), own), s.Progress
	c, withRows := &senderComparison{since: recent.Since()}, 0
	for i, t := range o.Rows.Tables {
		if withRows == maxCompared || i == 5*maxCompared {
			c.omitted = len(o.Rows.Tables) - i
			break
		}
		survey, err := surveyTable(ctx, &own, t.Name)
		if err != nil {
			return nil, err
		}
		t.OrderBy, t.Policy = "", outbox.Policy{Zone: t.Policy.Zone} // neither the order nor the marks matter
		o.Outbox, o.Table, o.Changing = &t, watchedTable(survey), survey.Changing
		o.Statuses = survey.Statuses
		compared := comparedTable{name: router.TableName(t.Name)}
		o.HasConditions = !polls && slices.ContainsFunc(setup.RulesCovering(cfg, compared.name, true), hasCondition)
		o.Table.Pending = cmp.Or(s.pendingIn[config.TableName{Schema: t.Name.Schema, Table: t.Name.Name}], survey.Pending)
		if s.snapshotWhere != nil {
			o.SnapshotWhere = s.snapshotWhere(compared.name)
		}
		compared.result, err = takeover.Compare(ctx, o)
		if err != nil && !errors.As(err, &compared.unpaired) {
			return nil, err
		}
		if compared.unpaired == nil || compared.unpaired.Rows > 0 {
			withRows++
		}
		c.tables = append(c.tables, compared)
	}
	if len(c.tables) == 0 {
		return nil, errors.New("no table matches the rules")
	}
	return c, nil
}

func hasCondition(t config.Table) bool { return len(t.When)+len(t.WhenNot) > 0 }

// binlogGrant returns the statement that lets the present account read the binlog.
func binlogGrant(ctx context.Context, cfg *config.Config) string {
	host := "%"
	if conn, err := dialFirst(ctx, cfg); err == nil {
		defer conn.Close()
		rows, _ := conn.Rows(ctx, mysqlconn.DefaultTimeout, "SELECT SUBSTRING_INDEX(CURRENT_USER(), '@', -1)")
		host = cmp.Or(strings.Join(slices.Concat(rows...), ""), host)
	}
	return fmt.Sprintf("GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO %s@%s;",
		quote.SQL(cfg.Source.User), quote.SQL(host))
}

// withReadableBinlog lets a relay that will poll find the rows that the old sender has deleted.
func withReadableBinlog(ctx context.Context, cfg *config.Config) (*config.Config, error) {
	if !cfg.Source.Polls() {
		return cfg, nil
	}
	conn, err := dialFirst(ctx, cfg)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	own := *cfg
	own.Source, err = scaffold.ReadableSource(ctx, conn, own)
	return &own, err
}

// items reports a comparison, or the error that has ended it.
func (s OldSender) items(
	ctx context.Context, cfg *config.Config, c *senderComparison, err error,
) (items []preflight.Item) {
	add := func(state preflight.State, name, detail, remedy string) {
		items = append(items, preflight.Item{
			ID: checks.ID{Name: name}, Area: "existing publisher", Name: name, State: state, Detail: detail, Remedy: remedy,
		})
	}
	if err != nil {
		add(preflight.Failed, "records", "nothing was compared: "+err.Error(), "")
		if acls, _ := setup.TopicACLs(ctx, cfg, s.Topics, nil, admin.DescribeConfigs, admin.Read); len(acls) > 0 {
			item := &items[0]
			item.Remedy, item.Commands, item.MissingACLs = "let the user read these topics, and run this again", acls, acls
		}
		return items
	}
	anyPair := slices.ContainsFunc(c.tables, func(t comparedTable) bool { return t.result != nil })
	for _, t := range c.tables {
		name, r := "table "+t.name.String(), t.result
		switch {
		case r == nil && t.unpaired.Denied:
			state := preflight.Failed
			if anyPair {
				state = preflight.Warning
			}
			add(state, name, "nothing was compared: "+t.unpaired.Reason,
				"if --topics names its topics, and sent rows are deleted, run this again after")
			items[len(items)-1].Commands = []string{binlogGrant(ctx, cfg)}
			continue
		case r == nil && anyPair:
			add(preflight.Warning, name, "it was not compared: "+t.unpaired.Reason,
				"if it has other topics, add them to --topics")
			continue
		case r == nil:
			add(preflight.Failed, name, "nothing was compared: "+t.unpaired.Reason,
				"list the existing publisher's topics with --topics, in full if ACLs may hide them; "+
					"if it changes the payload and sends no id, "+
					`compare the records of "outbox-relay run --dry-run" yourself`)
			continue
		case r.Same < r.Rows:
			add(preflight.Failed, name, r.Summary(), "")
		default:
			add(preflight.OK, name, r.Summary(), "")
		}
		for _, d := range r.Differences {
			if s.Payloads && d.Values != "" {
				d.What += "; " + d.Values
			}
			add(preflight.Failed, "difference", d.What, d.Fix)
			items[len(items)-1].Name = d.Part
		}
		for _, gap := range r.Gaps {
			add(preflight.Warning, "not proved", gap, "")
		}
		for _, note := range r.Notes {
			add(preflight.OK, "note", note, "")
		}
	}
	if c.omitted > 0 {
		add(preflight.Warning, "not proved", quote.Counted(c.omitted, "more table was", "more tables were")+
			fmt.Sprintf(" not compared, because the limit is %d with rows", maxCompared), "")
	}
	return items
}

// proveStatus passes what the records show of each table's status to a proposal. c may be nil.
func (c *senderComparison) proveStatus(ctx context.Context, p *scaffold.Proposal) {
	if c == nil {
		return
	}
	isGone := func(t comparedTable) bool { return t.result != nil && t.result.Fates.Gone }
	deletedLater := slices.ContainsFunc(c.tables, isGone) && !p.Config.Source.Polls() && !c.deletesAtOnce(ctx, &p.Config)

	for _, t := range c.tables {
		if r := t.result; r != nil {
			p.ProveStatus(t.name, scaffold.Recorded{
				Inserted: r.InsertedStatus, Now: r.PresentStatus,
				Sent: r.Fates.Sent, Stamped: r.Fates.Stamped, Gone: r.Fates.Gone && deletedLater,
			})
		}
	}
}

// deletesAtOnce reports whether a transaction has deleted its own rows, which no worker and no snapshot can see.
func (c *senderComparison) deletesAtOnce(ctx context.Context, cfg *config.Config) bool {
	const patience = 10 * time.Second
	lasting := func(*event.Table) bool { return false }
	found, _ := check.FindVanished(ctx, cfg, c.since.Add(-time.Hour), patience, lasting) // in doubt, init asks
	return found.Rows > 0
}

// prove returns what the records show of each rule of a proposal, and of the partitioner.
func (c *senderComparison) prove(p *scaffold.Proposal) (proofs map[int]scaffold.Proof, fits []takeover.PartitionerFit) {
	proofs = map[int]scaffold.Proof{}
	for i, rule := range p.Config.Tables {
		var results []*takeover.Result
		complete := true
		for _, t := range c.tables {
			switch {
			case !p.Publishes(i, t.name):
			case t.result != nil:
				results = append(results, t.result)
			case t.unpaired.Rows > 0:
				complete = false
			}
		}
		if rule.Table.IsPattern() && len(results) < 2 { // each table may have its own topic
			complete = false
		}

		in := takeover.Infer(p.Guess(i), results, complete)
		proofs[i] = scaffold.Proof{
			Rules: in.Rules, Proved: in.Proved, Notes: in.Notes, Warnings: in.Warnings, Steps: in.Steps,
		}
		fits = append(fits, in.Partitioners)
	}
	return proofs, fits
}

// provedPartitioner returns the partitioner that one rule's records prove and no other's contradict, or "".
func provedPartitioner(fits []takeover.PartitionerFit) string {
	proved := slices.IndexFunc(fits, takeover.PartitionerFit.Proved)
	if proved < 0 {
		return ""
	}

	name := fits[proved].Names[0]
	if slices.ContainsFunc(fits, func(f takeover.PartitionerFit) bool { return !slices.Contains(f.Names, name) }) {
		return ""
	}
	return name
}
