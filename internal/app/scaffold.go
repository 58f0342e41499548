package app

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/config"
	"outbox-relay/internal/command/outboxread"
	"outbox-relay/internal/command/scaffold"
	"outbox-relay/internal/mysql/mysqlconn"
)

// Proposed is the result of init.
type Proposed struct {
	File    []byte
	Steps   []string // what the user must do before the file works
	Notices []string // where it covers less than the user asked for
}

// Propose inspects the tables on the first address of base that accepts a connection. Unless preview is nil, it
// receives comments that show a row of each table as a record.
func Propose(
	ctx context.Context, base *config.Config, tables []binlog.TableName, preview io.Writer, progress *outboxread.Progress,
) (Proposed, error) {
	conn, err := dialFirst(ctx, base)
	if err != nil {
		return Proposed{}, err
	}
	defer conn.Close()
	p, err := scaffold.Propose(ctx, conn, *base, tables, Rules)
	if err != nil {
		return Proposed{}, err
	}
	if s := p.Config.Source; !s.Polls() && s.Start == "" {
		p.StartAt(presentPosition(ctx, &p.Config))
		progress.Begin("counting unsent rows")
		if err := p.TakeOver(ctx, conn, &progress.Table); err != nil {
			return Proposed{}, err
		}
	}
	if preview != nil {
		fmt.Fprint(preview, p.Preview(ctx, conn))
	}
	file, err := p.YAML()
	return Proposed{File: file, Steps: p.Steps, Notices: p.Notices}, err
}

// presentPosition has its own connection, because the kind of position is a setting of the login.
func presentPosition(ctx context.Context, cfg *config.Config) (*gtid.Set, error) {
	conn, err := dialFirst(ctx, cfg)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	return (*binlog.Conn)(conn).Executed(ctx, 30*time.Second)
}

func dialFirst(ctx context.Context, cfg *config.Config) (_ *mysqlconn.Conn, failures error) {
	login := Login(cfg)
	for _, login.Address = range cfg.Source.Addresses {
		conn, err := mysqlconn.Dial(ctx, login)
		if err == nil {
			return conn, nil
		}
		failures = errors.Join(failures, fmt.Errorf("%s: %w", login.Address, err))
	}
	return nil, failures
}

// ProposeName returns a name for a relay of these tables.
func ProposeName(tables []binlog.TableName) string { return scaffold.Name(tables) }
