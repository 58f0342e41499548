package start

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"outbox-relay/binlog"
	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
	"outbox-relay/config"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/kafka/kafkaread"
	"outbox-relay/internal/mysql/mysqlsession"
	"outbox-relay/internal/problem"
	"outbox-relay/router"
)

// CheckGrowth refuses the first start of an entry of sources whose tables were published before the configuration had
// sources. A copy of the checkpoint would not do: the lease, dead letters and parked keys belong to the old name too.
func CheckGrowth(ctx context.Context, cfg *config.Config, f setup.RunOptions) error {
	former := cfg.BeforeSources()
	if former == nil || f.Sink == setup.SinkStdout {
		return nil
	}
	store, c, err := formerCheckpoint(ctx, former, f)
	if c == nil || !tablesOverlap(c.Tables, setup.NamesOf(cfg)) {
		return err
	}
	refusal := &checkpoint.Error{Op: "loading checkpoint", Path: setup.AbsoluteLocation(cfg)}
	same, err := wasReadFor(ctx, cfg, c)
	if err != nil {
		refusal.Err = fmt.Errorf("cannot compare the source with the checkpoint of %s: %w", former.Name, err)
		refusal.Passing = true
		return refusal
	}
	if !same {
		return nil
	}
	refusal.Err = setup.ConfigError(fmt.Sprintf("there is none, but the relay %s has a checkpoint for this server, "+
		"and a new start would publish duplicates or skip rows", former.Name))
	resume := "to continue from that checkpoint, " + setup.RelayNameAdvice(cfg, former.Name)
	if from := store.Checkpoint.Store; from != cfg.Checkpoint.Store {
		resume += ", and keep checkpoint.store: " + from + " until you move it with outbox-relay checkpoint move"
	}
	return refusal.Advise(problem.Do(resume),
		problem.Do("only if this is a new shard, such as a copy of that server, add relay_name: "+cfg.Name))
}

// formerCheckpoint returns the checkpoint of former in any store and the configuration that leads to it, or nil.
func formerCheckpoint(
	ctx context.Context, former *config.Config, f setup.RunOptions,
) (*config.Config, *checkpoint.Checkpoint, error) {
	c, err := setup.ReadCheckpoint(ctx, former)
	failure, _ := errors.AsType[*checkpoint.Error](err)
	switch {
	case err == nil:
		return former, c, nil
	case kafkaread.Denied(err): // an account that never had that relay has no ACL for it
	case failure != nil && failure.Passing:
		return nil, nil, err
	}
	store, c := NewestElsewhere(ctx, former, f, OtherStoresTimeout)
	return store, c, ctx.Err()
}

// tablesOverlap reports whether a table or pattern of one list covers one of the other.
func tablesOverlap(a, b []string) bool {
	return slices.ContainsFunc(a, func(table string) bool { return router.Watches(b, table) }) ||
		slices.ContainsFunc(b, func(table string) bool { return router.Watches(a, table) })
}

// wasReadFor reports whether c is a position on a server of the source. It fails if none responds.
func wasReadFor(ctx context.Context, cfg *config.Config, c *checkpoint.Checkpoint) (bool, error) {
	responded := false
	err := setup.OnSource(ctx, cfg, func(conn *binlog.Conn) error {
		server, err := conn.Server(conn.Login().Address)
		if err != nil || hasHistoryOf(server, c) {
			return err
		}
		responded = true
		return errors.New("another server")
	})
	if err != nil && responded {
		return false, nil
	}
	return err == nil, err
}

// hasHistoryOf reports whether c was saved for this server, or for one whose transactions it has replicated.
func hasHistoryOf(server *binlog.Server, c *checkpoint.Checkpoint) bool {
	named := c.SourceUUID != "" && c.SourceUUID != gtid.UUID{}.String()
	switch {
	case named && c.SourceUUID == server.UUID.String():
		return true
	case server.Executed == nil, named && mysqlsession.IsMariaDB(server.Version): // unrelated servers share domains
		return false
	}
	unknown := c.GTIDSet.Clone()
	unknown.Subtract(server.Executed)
	return !unknown.Equal(c.GTIDSet)
}
