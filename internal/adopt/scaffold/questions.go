package scaffold

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"outbox-relay/config"
	"outbox-relay/internal/mysql/mysqlconn"
)

// Question is what only the user can know. The proposal is not ready until init has run again with an answer.
type Question struct {
	Text    string
	Answers []Answer
}

// Answer is one reading of the evidence, and the flag of init that chooses it.
type Answer struct{ If, Flag, Value string }

// question adds one, unless another table has had the same answers.
func (p *Proposal) question(text string, answers ...Answer) {
	if !slices.ContainsFunc(p.Questions, func(q Question) bool { return slices.Equal(q.Answers, answers) }) {
		p.Questions = append(p.Questions, Question{text, answers})
	}
}

// askWhoDeletes asks for the start of a table whose sent rows are gone. A position repeats all that a worker sends
// after init. A snapshot misses what the application deletes between the old sender's stop and the relay's start.
func (p *Proposal) askWhoDeletes(t *table) {
	p.question(t.step("the rows that the existing publisher has sent are no longer in the table; what deletes them?"),
		Answer{"the publisher does, once it has sent them", "--set", "source.start=" + config.StartSnapshot},
		Answer{
			"something else does, whether they are sent or not (events sent from now on will be duplicated)",
			"--set", "source.start=" + p.Config.Source.Start,
		})
}

// HasGoneRows reports whether the sent rows of some table were deleted after their commit.
func (p *Proposal) HasGoneRows() bool {
	return slices.ContainsFunc(p.tables, func(t *table) bool { return t.recorded.Gone })
}

// takePending gives Options.Pending to the only table, or to those that a date marks and that have its columns.
func (p *Proposal) takePending(ctx context.Context, c *mysqlconn.Conn) error {
	for _, where := range p.options.Pending {
		taken, why := false, "no table is marked by a time alone; run init for one table"
		for _, t := range p.tables {
			if len(p.tables) > 1 && t.soleDate() == nil {
				continue
			}

			trial := fmt.Sprintf("SELECT 1 FROM %s WHERE (%s) LIMIT 0", t.quotedName(), where)
			if _, err := c.Rows(ctx, statementTimeout, trial); err != nil {
				why = err.Error()
				continue
			}
			t.pending, taken = strings.TrimPrefix(t.pending+" OR "+where, " OR "), true
		}
		if !taken {
			return fmt.Errorf("--pending: %s", why)
		}
	}
	return nil
}

// Pending returns the user's condition for the unsent rows of each table that has one.
func (p *Proposal) Pending() map[config.TableName]string {
	all := map[config.TableName]string{}
	for _, t := range p.tables {
		all[t.rule.Table] = t.pending
	}
	return all
}
