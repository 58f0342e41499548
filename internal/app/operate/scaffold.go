package operate

import (
	"context"
	"errors"
	"fmt"
	"io"
	"reflect"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/config"
	"outbox-relay/internal/adopt/production"
	"outbox-relay/internal/adopt/scaffold"
	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/mysqlconn"
)

// Proposed is the result of init.
type Proposed struct {
	File    []byte
	Steps   []string // what the user must do before the file works
	Notices []string // where it covers less than the user asked for, or is not proved
	// Questions must be answered by running init again.
	Questions []scaffold.Question
	// Comparison has the items of the comparison with the old sender.
	Comparison []preflight.Item
}

// Propose inspects the tables on the first address of base that accepts a connection. Unless preview is nil, it
// receives comments that show a row of each table as a record. It contacts Kafka only if old has topics.
func Propose(
	ctx context.Context, base *config.Config, tables []catalog.TableName, preview io.Writer, old OldSender,
	forProduction bool,
) (Proposed, error) {
	conn, err := dialFirst(ctx, base)
	if err != nil {
		return Proposed{}, err
	}
	defer conn.Close()
	options := scaffold.Options{HasRecords: len(old.Topics) > 0, Production: forProduction, Pending: old.Pending}
	p, err := scaffold.Propose(ctx, conn, *base, tables, setup.Rules, options)
	if err != nil {
		return Proposed{}, err
	}
	chosen := production.ReadWritten(base).Has
	choosesStart := !p.Config.Source.Polls() && p.Config.Source.Start == "" && !p.AwaitsServer
	if choosesStart {
		p.StartAt(presentPosition(ctx, &p.Config))
	}

	var compared *senderComparison
	var compareErr error
	hasSender := len(old.Topics) > 0
	if hasSender {
		old.pendingIn = p.Pending()
		compared, compareErr = old.compare(ctx, &p.Config)
		compared.proveStatus(ctx, p)
	}
	if err := old.selectBacklog(ctx, conn, p, choosesStart); err != nil {
		return Proposed{}, err
	}

	var comparison []preflight.Item
	allUnsent := forProduction && base.Source.Start == config.StartSnapshot
	if hasSender {
		comparison = old.adopt(ctx, p, compared, compareErr, chosen("kafka.partitioner"))
	} else if hasSender, err = p.FindSender(ctx, conn, allUnsent); err != nil {
		return Proposed{}, err
	} else if hasSender && len(p.Steps) == 0 { // the user runs init again after the steps
		p.Notices = append(p.Notices, "the rule is a guess, and the table has rows; if another program "+
			"publishes them, add --topics with its topics, to compare the rule with its records")
	}
	if forProduction {
		p.ForProduction(chosen, hasSender)
	}

	if preview != nil {
		fmt.Fprint(preview, p.Preview(ctx, conn))
	}
	proposed := Proposed{Steps: p.Steps, Questions: p.Questions, Notices: p.Notices, Comparison: comparison}
	proposed.File, err = p.YAML()
	return proposed, err
}

// selectBacklog decides which existing rows are published, unless the user's start has done so. A snapshot that
// answers a question of init still leaves out the rows that are marked as sent.
func (s OldSender) selectBacklog(
	ctx context.Context, c *mysqlconn.Conn, p *scaffold.Proposal, choosesStart bool,
) error {
	source := p.Config.Source
	answered := source.Start == config.StartSnapshot && (p.HasGoneRows() || len(s.Pending) > 0)
	if !choosesStart && !answered && !source.Polls() {
		if len(s.Pending) > 0 && source.Start != "" {
			return errors.New("--pending selects the rows of a snapshot; leave out source.start")
		}
		return nil
	}

	s.Progress.Begin("counting unsent rows")
	if err := p.FindAttempts(ctx, c, &s.Progress.Table); err != nil || source.Polls() {
		return err
	}
	return p.TakeOver(ctx, c, &s.Progress.Table)
}

// adopt takes the results of compare, gives a proposal the settings that they prove, and notes the result in it. The
// user's choice of a partitioner stands.
func (s OldSender) adopt(
	ctx context.Context, p *scaffold.Proposal, c *senderComparison, err error, ownPartitioner bool,
) []preflight.Item {
	if err == nil {
		guessed := p.Config
		proofs, fits := c.prove(p)
		p.Adopt(proofs)
		if name := provedPartitioner(fits); name != "" && name != p.Config.Kafka.Partitioner && !ownPartitioner {
			p.AdoptPartitioner(name)
		}

		if !reflect.DeepEqual(guessed, p.Config) {
			c, err = s.compare(ctx, &p.Config)
		}
	}

	report := preflight.Report{Items: s.items(ctx, &p.Config, c, err)}
	p.Differs = report.Count(preflight.Failed) > 0
	return report.Items
}

// presentPosition has its own connection, because the kind of position is a setting of the login.
func presentPosition(ctx context.Context, cfg *config.Config) (*gtid.Set, error) {
	conn, err := dialFirst(ctx, cfg)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	return (&binlog.Conn{Conn: conn}).Executed(ctx, 30*time.Second)
}

func dialFirst(ctx context.Context, cfg *config.Config) (_ *mysqlconn.Conn, failures error) {
	login := setup.Login(cfg)
	for _, login.Address = range cfg.Source.Addresses {
		conn, err := mysqlconn.Dial(ctx, login)
		if err == nil {
			return conn, nil
		}
		failures = errors.Join(failures, fmt.Errorf("%s: %w", login.Address, err))
	}
	return nil, failures
}
