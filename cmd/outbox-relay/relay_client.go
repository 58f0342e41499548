package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/url"
	"time"

	"outbox-relay/config"
	"outbox-relay/internal/app/edit"
	"outbox-relay/internal/permit"
	"outbox-relay/internal/status"
)

// relayClient implements fix.Relay for one source. It prints nothing.
type relayClient struct {
	whole  *config.Config
	source *config.Config
	// by tells the relay's log which command has asked, since a repair skips rows too. It may be empty.
	by string
}

func (c relayClient) Status() (*status.Status, error) {
	running, _, err := fetchStatus(c.whole)
	if err == nil {
		err = only(running, c.source.Name)
	}
	if err != nil {
		return nil, err
	}
	return &running.Sources[0], nil
}

func (c relayClient) Skip(position string) error { return c.post("skip", "position", position) }

func (c relayClient) Retry(position string) error { return c.post("retry", "position", position) }

func (c relayClient) Permit(position string, p *permit.Permit) error {
	return c.postPermit("retry", "position", position, p)
}

func (c relayClient) SkipTopic(topic string, through *permit.Permit) error {
	if through == nil {
		return c.post("skip", "topic", topic)
	}
	return c.postPermit("skip", "topic", topic, through)
}

func (c relayClient) postPermit(verb, key, value string, p *permit.Permit) error {
	body, err := json.Marshal(p)
	if err != nil {
		return err
	}
	query := c.query(key, value)
	query.Set("permit", "true")
	_, err = post(c.whole.HTTP, verb, query, bytes.NewReader(body), skipTimeout)
	return err
}

func (c relayClient) Dismiss(ctx context.Context, id string) error {
	_, err := c.Status()
	if errors.Is(err, errNoRelay) || errors.Is(err, errRandomPort) {
		return edit.DismissStopped(ctx, c.source, id)
	}
	if err != nil {
		return err
	}
	return c.post("dismiss", "id", id)
}

// beginRepair holds a request to /repair open until end sends the result. Only the relay's log depends on the request,
// so a failure is ignored: the relay may have stopped.
func (c relayClient) beginRepair(id string) (end func(status.Repair)) {
	const longestRepair = 24 * time.Hour

	body, result := io.Pipe()
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer body.Close()
		_, _ = post(c.whole.HTTP, "repair", c.query("id", id), body, longestRepair)
	}()
	_, _ = io.WriteString(result, " ") // waits until the relay has logged the start, so that the log is in order

	return func(r status.Repair) {
		go func() { _ = result.CloseWithError(json.NewEncoder(result).Encode(r)) }()
		select {
		case <-done:
		case <-time.After(statusTimeout):
		}
	}
}

func (c relayClient) post(verb, key, value string) error {
	_, err := post(c.whole.HTTP, verb, c.query(key, value), nil, skipTimeout)
	return err
}

func (c relayClient) query(key, value string) url.Values {
	query := url.Values{key: {value}, "source": {c.source.Name}}
	if c.by != "" {
		query.Set("by", c.by)
	}
	return query
}
