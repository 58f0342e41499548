package main

// This file runs one feature once. Each run checks that all rows were handled, because a run that skips them is fast.

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/IBM/sarama"

	"outbox-relay/internal/testkit/sandbox"
)

const featurePartitions = 6

// featureSite is the servers with the rows of one input.
type featureSite struct {
	*servers
	input           input
	relay, profiles string
	written         featureRows // what the table contains
	trials          int
}

// trial is one run of a feature. It has its own topics and its own checkpoint.
type trial struct {
	*featureSite
	feature feature
	topic   string
	rows    int
}

func (s *featureSite) try(ctx context.Context, f feature) (cost, error) {
	if f.rows != s.written || f.rows.changed {
		if err := f.rows.write(ctx, s.servers, s.input); err != nil {
			return cost{}, err
		}
		s.written = f.rows
	}

	s.trials++
	t := &trial{s, f, fmt.Sprintf("%s-%s-%d", f.name, s.input.name, s.trials), f.rows.count(s.input)}
	registry := httptest.NewServer(orderRegistry())
	defer registry.Close()
	if err := os.WriteFile(t.file("yaml"), []byte(f.config(t, registry.URL)), 0o600); err != nil {
		return cost{}, err
	}
	if err := s.createOne(t.topic, featurePartitions); err != nil {
		return cost{}, err
	}

	run := f.run
	if run == nil {
		run = (*trial).publish
	}
	u, err := run(t, ctx)
	perRow := 1e6 / float64(t.rows)
	return cost{u.CPU.Seconds() * perRow, u.Wall.Seconds() * perRow}, errors.Join(err, s.deleteTopic(t.topic))
}

func (t *trial) file(extension string) string { return filepath.Join(t.dir, t.topic+"."+extension) }

// command runs the relay's program to its end. If result is not nil, it receives the JSON that the command prints.
func (t *trial) command(ctx context.Context, result any, args ...string) (usage, error) {
	args = append(args, "--config", t.file("yaml"))
	for _, set := range t.feature.sets {
		args = append(args, "--set", set)
	}

	var printed bytes.Buffer
	c, err := startChild(ctx, args[0], t.Pids, profileEnv(t.profiles, t.topic), &printed, t.relay, args...)
	if err != nil {
		return usage{}, err
	}
	c.noPeak.Store(true)
	u, err := c.wait()
	if err != nil {
		return u, fmt.Errorf("%w%.2000s", err, &printed)
	}
	if result != nil {
		err = json.Unmarshal(printed.Bytes(), result)
	}
	return u, err
}

// fill runs a command that must write a record for each row to an empty topic.
func (t *trial) fill(ctx context.Context, topic string, args ...string) (usage, error) {
	u, err := t.command(ctx, nil, args...)
	if err != nil {
		return u, err
	}
	w, err := newWatcher(ctx, t.servers, topic, featurePartitions)
	if err != nil {
		return u, err
	}
	defer w.close()

	records, err := w.records()
	if err == nil && records < int64(t.rows) { // The markers of Kafka transactions count too.
		err = fmt.Errorf("%s has %d records for %d rows", topic, records, t.rows)
	}
	return u, err
}

func (t *trial) publish(ctx context.Context) (usage, error) {
	return t.fill(ctx, t.topic, "run", "--until-caught-up")
}

// mark publishes the rows, and checks that the relay has also marked them.
func (t *trial) mark(ctx context.Context) (usage, error) {
	u, err := t.publish(ctx)
	if err != nil {
		return u, err
	}
	db, err := t.open()
	if err != nil {
		return u, err
	}
	defer db.Close()

	var left int
	err = db.QueryRowContext(ctx, "SELECT COUNT(*) FROM "+outboxOfBench+" WHERE status <> 'PUBLISHED'").Scan(&left)
	if err == nil && left > 0 {
		err = fmt.Errorf("%d rows are not marked", left)
	}
	return u, err
}

func (t *trial) replay(ctx context.Context) (usage, error) {
	return t.fill(ctx, t.topic, "replay", "--since", "1h", "--yes")
}

func (t *trial) verify(ctx context.Context) (usage, error) {
	return t.compare(ctx, "verify", "--since", "1h", "--json")
}

func (t *trial) watch(ctx context.Context) (usage, error) {
	return t.compare(ctx, "watch", outboxOfBench, "--late", "1h", "--json")
}

// compare publishes the rows, and measures a command that must then find all of them in Kafka.
func (t *trial) compare(ctx context.Context, args ...string) (usage, error) {
	if _, err := t.publish(ctx); err != nil {
		return usage{}, err
	}

	var report struct{ Counts struct{ Delivered int } }
	u, err := t.command(ctx, &report, args...)
	if err == nil && report.Counts.Delivered != t.rows {
		err = fmt.Errorf("%s found %d of %d rows", args[0], report.Counts.Delivered, t.rows)
	}
	return u, err
}

func (t *trial) deadLetter(ctx context.Context) (usage, error) {
	u, err := t.rejectAll(ctx)
	return u, errors.Join(err, t.deleteTopic(t.letters()))
}

func (t *trial) redrive(ctx context.Context) (usage, error) {
	if _, err := t.rejectAll(ctx); err != nil {
		return usage{}, err
	}
	if err := t.limitSize(ctx, 1<<20); err != nil {
		return usage{}, err
	}

	u, err := t.fill(ctx, t.topic, "dead-letter", "redrive")
	return u, errors.Join(err, t.deleteTopic(t.letters()))
}

func (t *trial) letters() string { return t.topic + ".letters" }

// rejectAll publishes to a topic for which every record is too large.
func (t *trial) rejectAll(ctx context.Context) (usage, error) {
	if err := errors.Join(t.createOne(t.letters(), featurePartitions), t.limitSize(ctx, 200)); err != nil {
		return usage{}, err
	}
	t.feature.sets = []string{"poison.policy=dead_letter", "poison.topic=" + t.letters()}
	return t.fill(ctx, t.letters(), "run", "--until-caught-up")
}

// limitSize sets the topic's max.message.bytes, and waits until the broker has applied the limit.
func (t *trial) limitSize(ctx context.Context, limit int) error {
	admin, err := sarama.NewClusterAdmin(t.Brokers, kafkaConfig())
	if err != nil {
		return err
	}
	defer admin.Close()

	const name = "max.message.bytes"
	value := strconv.Itoa(limit)
	change := map[string]sarama.IncrementalAlterConfigsEntry{name: {Value: &value}}
	if err := admin.IncrementalAlterConfig(sarama.TopicResource, t.topic, change, false); err != nil {
		return err
	}

	topic := []*sarama.ConfigResource{{Type: sarama.TopicResource, Name: t.topic, ConfigNames: []string{name}}}
	return sandbox.Poll(ctx, func() (bool, error) {
		found, err := admin.DescribeConfigs(topic, sarama.DescribeConfigsOptions{})
		return len(found) == 1 && len(found[0].Configs) == 1 && found[0].Configs[0].Value == value, err
	})
}

// useKit measures an action of kitCommand, on empty tables of the kit.
func (t *trial) useKit(ctx context.Context, action string) (u usage, err error) {
	self, err := os.Executable()
	if err != nil {
		return u, err
	}
	if _, err := t.publish(ctx); err != nil {
		return u, err
	}
	if err := t.mysql.Exec(ctx, "DROP DATABASE IF EXISTS kit", "CREATE DATABASE kit"); err != nil {
		return u, err
	}

	actions := []string{"create", action}
	if action == "redrive" {
		actions = []string{"create", "parking", action}
	}
	for _, action := range actions {
		c, err := startChild(ctx, "kit "+action, t.Pids, nil, nil, self, "kit", "-dsn", t.mysql.RootDSN("kit"),
			"-brokers", strings.Join(t.Brokers, ","), "-topic", t.topic,
			"-events", strconv.Itoa(t.rows), "-lines", strconv.Itoa(t.input.lines), action)
		if err != nil {
			return u, err
		}
		c.noPeak.Store(true)
		if u, err = c.wait(); err != nil {
			return u, err
		}
	}
	return u, nil
}
