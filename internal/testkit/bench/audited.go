package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"time"

	"outbox-relay/internal/status"
)

// auditedRelay runs the relay with the audit. An audit does not cover the rows from before its first pass, so each run
// resumes from a checkpoint of its own, which was stored before the backlog.
type auditedRelay struct {
	program    string
	profileDir string
	sets       []string
	production bool          // with TLS to MySQL and Kafka, the MySQL store and a delayed delete
	retention  time.Duration // of that delete
	address    string        // of the running relay's HTTP server
}

func (a *auditedRelay) contestant(name string) contestant {
	return contestant{
		name: name, prepare: a.storeStart,
		start: func(ctx context.Context, s *servers, topic string) (*child, error) {
			return a.start(ctx, s, topic, a.profileDir)
		},
		finish: a.stopWhenVerified,
	}
}

func (a *auditedRelay) storeStart(ctx context.Context, s *servers, topic string) error {
	c, err := a.start(ctx, s, topic, "")
	if err != nil {
		return err
	}
	return a.stopWhenVerified(ctx, c, 0)
}

func (a *auditedRelay) start(ctx context.Context, s *servers, topic, profileDir string) (*child, error) {
	dir := filepath.Join(s.dir, topic)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	config, err := writeConfig(s, dir, topic, s.Workload.tables())
	if err != nil {
		return nil, err
	}
	port, err := freePort()
	if err != nil {
		return nil, err
	}
	a.address = fmt.Sprintf("127.0.0.1:%d", port)
	sets := []string{
		ownName(topic), "source.start=latest", "http.address=" + a.address,
		"audit.enabled=true", "audit.delay=1s",
	}
	if a.production {
		sets = append(sets, partSets(s, a.retention, setupParts...)...)
	}
	args := []string{"run", "--no-standby", "--config", config}
	for _, set := range slices.Concat(sets, a.sets) {
		args = append(args, "--set", set)
	}
	return startChild(ctx, "relay", s.Pids, profileEnv(profileDir, topic), nil, a.program, args...)
}

// shortDelay is the audit's delay and the retention of a run that deletes. Each pass and each search for rows that stay
// has a fixed cost, which a still shorter one would charge to the rows.
const shortDelay = 5 * time.Second

// stopWhenVerified stops the relay once its audit has found that many rows in Kafka.
func (a *auditedRelay) stopWhenVerified(ctx context.Context, c *child, rows int64) error {
	return errors.Join(a.awaitVerified(ctx, c, rows), c.stop())
}

func (a *auditedRelay) awaitVerified(ctx context.Context, c *child, rows int64) error {
	for {
		audit, err := a.auditStatus(ctx)
		switch {
		case audit.Missing > 0 || audit.Unknown > 0:
			return fmt.Errorf("the audit reports: %s", audit.Summary)
		case audit.Verified && audit.Checked >= rows:
			return nil
		}
		select {
		case <-c.done:
			return errors.Join(fmt.Errorf("the relay ended after auditing %d of %d rows", audit.Checked, rows), err, c.err)
		case <-time.After(50 * time.Millisecond):
		}
	}
}

func (a *auditedRelay) auditStatus(ctx context.Context) (status.Audit, error) {
	var st struct {
		Audit status.Audit `json:"audit"`
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+a.address+"/status", http.NoBody)
	if err != nil {
		return st.Audit, err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return st.Audit, err
	}
	defer response.Body.Close()
	err = json.NewDecoder(response.Body).Decode(&st)
	return st.Audit, err
}
