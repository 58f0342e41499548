package shop

import (
	"context"
	"database/sql"
	"errors"
	"time"

	"outbox-relay/kit/inbox"
)

// RetryTopic holds the events that a report could not count at first.
const RetryTopic = "reports.retry"

// setUpReports reads payment's topic in a group of its own. Counting needs no order, so an event that fails can wait in
// a retry topic while later ones pass it.
func (s *service) setUpReports() error {
	retry := inbox.RetryTopic{Topic: RetryTopic, Delay: time.Second}
	if s.Fault == BrokenReport {
		retry.Delay = time.Hour
	}
	config := s.consumerConfig(s.countEvent)
	config.Name = s.Report
	config.Topics = []string{Payment.Topic()}
	config.RetryTopics = []inbox.RetryTopic{retry}
	return s.consume(config)
}

func (s *service) countEvent(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
	if s.Fault == BrokenReport && m.Type == "ChargePayment" {
		return errors.New("cannot count a charge")
	}
	_, err := tx.ExecContext(ctx,
		"INSERT INTO report_lines (report, order_id, event_type) VALUES (?, ?, ?)", s.Report, m.Key, m.Type)
	return err
}
