package check

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"outbox-relay/binlog"
	"outbox-relay/binlog/event"
	"outbox-relay/config"
	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/poll"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/checks"
	"outbox-relay/internal/support/quote"
	"outbox-relay/router"
)

// The search for rows that polling would not see covers at most so much of the past, and takes at most so long.
const checkLookBack, checkPatience = time.Hour, 5 * time.Second

// checkVanishedRows warns of rows that polling has not seen, if the account happens to be able to read the binlog.
func checkVanishedRows(ctx context.Context, cfg *config.Config) []preflight.Item {
	// The application's own worker may still be running, and delete each row as soon as it is published.
	lasting := func(*event.Table) bool { return false }
	found := searchOnPrimary(ctx, cfg, &poll.VanishedSearch{Lasting: lasting}, time.Now().Add(-checkLookBack))
	if found.Rows == 0 {
		return nil
	}
	return []preflight.Item{areaSource.item(checks.New(checks.Warning, "deletes", found.Table.String(), found.String(),
		problem.Do("remove that DELETE from the application and let after_publish delete the rows, or use binlog mode"),
		problem.Run(problem.Publish, "to publish the rows that polling has missed, run",
			"outbox-relay replay --set source.mode=binlog --since <time>")))}
}

// searchOnPrimary returns what a search finds within checkPatience. Other checks report its errors.
func searchOnPrimary(
	ctx context.Context, cfg *config.Config, search *poll.VanishedSearch, since time.Time,
) poll.Vanished {
	// If the primary refuses the account, a search of all addresses would wait for a replica to become writable.
	writable := setup.PrimaryOf(cfg).Writable(ctx)
	if len(writable) == 0 || len(cfg.Tables) == 0 {
		return poll.Vanished{}
	}
	onPrimary := *cfg
	onPrimary.Source.Addresses = []string{writable[0].Address}
	found, _ := searchBackwards(ctx, &onPrimary, search, since, checkPatience)
	return found
}

// FindVanished reads ever older parts of the binlog, until one has such rows or patience ends. The latter is an error
// only during the first part.
func FindVanished(
	ctx context.Context, cfg *config.Config, since time.Time, patience time.Duration, lasting func(*event.Table) bool,
) (poll.Vanished, error) {
	return searchBackwards(ctx, cfg, &poll.VanishedSearch{Lasting: lasting}, since, patience)
}

// searchBackwards implements FindVanished for any search. It sets the search's router.
func searchBackwards(
	ctx context.Context, cfg *config.Config, search *poll.VanishedSearch, since time.Time, patience time.Duration,
) (_ poll.Vanished, err error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	if search.Router, err = router.New(setup.Routes(cfg)); err != nil {
		return poll.Vanished{}, err
	}
	const firstPart, growth = time.Minute, 60
	const clockAhead = 7 * 24 * time.Hour
	now := time.Now()
	until := now.Add(clockAhead) // the server's clock may be ahead
	for age := firstPart; ; age *= growth {
		from := now.Add(-age)
		last := !from.After(since)
		if last && age > firstPart { // since may be in the future
			from = since
		}
		oldest, err := searchBinlog(ctx, cfg, search, from, since, until)
		if age > firstPart && ctx.Err() != nil {
			return search.Found, nil
		}
		if err != nil || last || oldest || search.Found.Rows > 0 {
			return search.Found, err
		}
		until = from.Add(firstPart / 10) // an insert and its delete may lie on both sides
	}
}

// searchBinlog reads from a time on. It reports whether that was before the oldest binlog.
func searchBinlog(
	ctx context.Context, cfg *config.Config, search *poll.VanishedSearch, from, since, until time.Time,
) (oldest bool, _ error) {
	log := slog.New(slog.DiscardHandler)
	cfg = setup.ForDryRun(cfg)
	start, err := setup.PositionAt(ctx, cfg, quote.UTC(from), log)
	if halt, ok := errors.AsType[*binlog.SourceError](err); ok && halt.Reason == binlog.ReasonPurged {
		oldest = true
		start, err = setup.PositionAt(ctx, cfg, config.StartEarliest, log)
	}
	if err != nil {
		return false, err
	}
	o := binlog.Options{
		Name: cfg.Name, Login: setup.Login(cfg), Addresses: cfg.Source.Addresses, Start: start, Deletes: true, Logger: log,
		Primary: cfg.Source.ReadFrom == config.ReadFromPrimary, AssumeColumns: cfg.Source.AssumeColumns,
		IgnoreStatementWrites: true, SkipUnknownXA: true, SkipGap: true,
		Memory: setup.Share(cfg, setup.OpenShare), RowLimit: int64(cfg.Limits.Row),
		SpoolDir: setup.WritableSpoolDir(cfg), SpoolLimit: int64(cfg.Limits.Spool),
	}
	for _, t := range search.Router.Tables() {
		o.Tables = append(o.Tables, catalog.TableName(t))
	}
	reader, err := binlog.New(o)
	if err != nil {
		return false, err
	}
	defer reader.Close()
	return oldest, search.Read(ctx, reader, since, until)
}
