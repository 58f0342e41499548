package main

import (
	"bufio"
	"context"
	"errors"
	"io"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"outbox-relay/internal/support/quote"
	"outbox-relay/relay/relaytest"
)

// followInterval is how often to look for new topics and log lines.
const followInterval = 500 * time.Millisecond

// followRecords prints every record until ctx ends, also those of topics that are created later.
func followRecords(ctx context.Context, s *screen, brokers []string) error {
	client, err := kgo.NewClient(
		kgo.SeedBrokers(brokers...),
		kgo.ConsumeRegex(),
		kgo.ConsumeTopics(".*"),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.FetchMaxWait(followInterval),
		kgo.MetadataMinAge(followInterval),
		kgo.MetadataMaxAge(followInterval),
	)
	if err != nil {
		return err
	}
	defer client.Close()
	for {
		fetches := client.PollFetches(ctx)
		if err := ctx.Err(); err != nil {
			return err
		}
		fetches.EachError(func(topic string, _ int32, err error) { s.note("reading %s: %v", topic, err) })
		for r := range fetches.RecordsAll() {
			m := relaytest.Message{Topic: r.Topic, Partition: r.Partition, Offset: r.Offset, Key: r.Key, Value: r.Value}
			for _, h := range r.Headers {
				m.Headers = append(m.Headers, relaytest.Header(h))
			}
			s.print(recordLines(s, m, "")...)
		}
	}
}

// followWarnings prints the warnings and errors in the relay's log until ctx ends.
func followWarnings(ctx context.Context, s *screen, log string) error {
	file, err := os.Open(log)
	if err != nil {
		return err
	}
	defer file.Close()
	reader := bufio.NewReader(growingFile{file, func() error { return pause(ctx, followInterval) }})
	for {
		line, err := reader.ReadString('\n')
		if err != nil {
			return err
		}
		_, entry, _ := strings.Cut(strings.TrimSpace(line), "level=")
		if strings.HasPrefix(entry, "WARN") || strings.HasPrefix(entry, "ERROR") {
			s.print(s.paint(red, "  relay: "+quote.Terminal(entry)))
		}
	}
}

// growingFile waits at the end of a file for more, until wait returns an error.
type growingFile struct {
	file *os.File
	wait func() error
}

func (g growingFile) Read(p []byte) (int, error) {
	for {
		n, err := g.file.Read(p)
		if !errors.Is(err, io.EOF) {
			return n, err
		}
		if err := g.wait(); err != nil {
			return 0, err
		}
	}
}
