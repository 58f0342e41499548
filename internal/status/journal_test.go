package status

import (
	"context"
	"log/slog"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"outbox-relay/internal/problem"
)

// story drives a journal through the states of a relay.
type story struct {
	journal *Journal
	status  Status
	log     strings.Builder

	checking []problem.Code
}

// holds keeps the relay in one state for some seconds.
func (s *story) holds(seconds int, role Role, cause Cause, list ...problem.Problem) {
	s.status = Status{Role: role, Cause: cause, Ready: cause == "", Problems: append([]problem.Problem{}, list...)}
	s.status.Checking = s.checking
	for range seconds {
		time.Sleep(time.Second)
		s.journal.update()
	}
}

func (s *story) publishes(list ...problem.Problem) { s.holds(5, RoleActive, "", list...) }

func (s *story) stopped(cause Cause, list ...problem.Problem) {
	s.holds(5, RoleActive, cause, list...)
}

var storyDetails = regexp.MustCompile(`time=\S+ level=\w+ msg=| what=\S+| next="[^"]*"| listed_for="[^"]*"|"`)

func TestTheLogTellsEachIncidentFromStartToEnd(t *testing.T) {
	t.Parallel()
	listed := func(id string, code problem.Code) problem.Problem {
		return problem.Problem{ID: id, Code: code, What: "what", Blocks: problem.TraitsOf(code).Stop != 0}
	}
	stall, skipped := listed("a", problem.TopicStalled), listed("b", problem.RowsSkipped)
	outage, pending := listed("c", problem.KafkaUnavailable), listed("d", problem.RowsPending)
	const stallOpened, skippedOpened = "problem opened problem=a code=topic_stalled\n",
		"problem opened problem=b code=rows_skipped\n"
	letters, loss := listed("f", problem.DeadLetters), listed("g", problem.PossibleLoss)
	const pendingOpened, lettersOpened = "problem opened problem=d code=rows_pending\n",
		"problem opened problem=f code=dead_letters\n"
	const stallRepair = stallOpened + "repair started problem=a code=topic_stalled\n"

	for name, c := range map[string]struct {
		tell func(*story)
		want string
	}{
		"nothing happens": {func(s *story) { s.publishes(listed("e", problem.StdoutOnly)) }, ""},
		"an outage ends": {
			func(s *story) { s.stopped(CauseKafka, outage); s.publishes() },
			"problem opened problem=c code=kafka_unavailable\nproblem resolved problem=c code=kafka_unavailable\n",
		},
		"an outage ends while a topic stays stalled": {
			func(s *story) { s.stopped(CauseKafka, outage, stall); s.stopped(CauseTopic, stall) },
			"problem opened problem=c code=kafka_unavailable\n" + stallOpened +
				"problem resolved problem=c code=kafka_unavailable\n",
		},
		"a stall hides a checkpoint that is still not saved": {
			func(s *story) {
				s.stopped(CauseCheckpoint, listed("h", problem.CheckpointFailing))
				s.stopped(CauseTopic, stall)
			},
			"problem opened problem=h code=checkpoint_failing\n" + stallOpened,
		},
		"an operator dismisses a problem": {
			func(s *story) { s.publishes(skipped); s.journal.Dismissed("b"); s.publishes() },
			skippedOpened + "problem resolved problem=b code=rows_skipped dismissed=true\n",
		},
		"fix dismisses a problem beside the one that it repairs": {
			func(s *story) {
				s.publishes(skipped, pending)
				s.journal.BeginRepair("d")
				s.journal.Dismissed("b")
				s.publishes(pending)
			},
			skippedOpened + "problem opened problem=d code=rows_pending\nrepair started problem=d code=rows_pending\n" +
				"problem resolved problem=b code=rows_skipped\n",
		},
		"the skip of a stall lists rows of another table than its oldest row": {
			func(s *story) {
				stall, skipped := stall, skipped
				stall.Rows.Table, skipped.Rows.Table = "shop.a", "shop.b"
				s.stopped(CauseTopic, stall)
				s.publishes(skipped)
			},
			stallOpened + "problem changed problem=b code=rows_skipped previous=a\n",
		},
		"a problem gains rows": {
			func(s *story) { s.publishes(skipped); s.publishes(listed("grown", problem.RowsSkipped)) },
			skippedOpened + "problem changed problem=grown code=rows_skipped previous=b\n",
		},
		"one of two problems with the same code ends": {
			func(s *story) { s.publishes(skipped, listed("e", problem.RowsSkipped)); s.publishes(skipped) },
			skippedOpened + "problem opened problem=e code=rows_skipped\nproblem resolved problem=e code=rows_skipped\n",
		},
		"a problem is listed under another": {
			func(s *story) {
				s.publishes(pending)
				s.publishes(problem.List("", []problem.Problem{skipped, pending.Following(problem.KeepingRowsPending, "")})...)
			},
			"problem opened problem=d code=rows_pending\n" + skippedOpened,
		},
		"an outage hides a problem": {
			func(s *story) { s.publishes(skipped); s.stopped(CauseKafka); s.publishes(skipped) }, skippedOpened,
		},
		"a reload hides a problem for a moment": {
			func(s *story) { s.publishes(skipped); s.holds(2, RoleActive, ""); s.publishes(skipped) }, skippedOpened,
		},
		"a problem awaits its measurement": {
			func(s *story) {
				s.publishes(pending)
				s.checking = []problem.Code{problem.RowsPending}
				s.publishes(skipped)
				s.publishes()
				s.checking = nil
				s.publishes()
			},
			pendingOpened + skippedOpened +
				"problem resolved problem=b code=rows_skipped\nproblem resolved problem=d code=rows_pending\n",
		},
		"a reload hides a halt while another table loses its rule": {
			func(s *story) {
				halt, loss := listed("e", problem.PoisonRow), loss
				halt.Rows.Table, loss.Rows.Table = "app.a", "app.b"
				s.stopped(CauseHalted, halt)
				s.holds(1, RoleActive, "", loss)
				s.stopped(CauseHalted, halt, loss)
			},
			"problem opened problem=e code=poison_row\nproblem opened problem=g code=possible_loss\n",
		},
		"a halted table loses the rule whose pattern covered it": {
			func(s *story) {
				halt, loss := listed("e", problem.PoisonRow), loss
				halt.Rows.Table, loss.Rows.Table = "tenant_1.outbox", "tenant_%.outbox"
				s.stopped(CauseHalted, halt)
				s.publishes(loss)
			},
			"problem opened problem=e code=poison_row\nproblem changed problem=g code=possible_loss previous=e\n",
		},
		"a stall that began with a loss ends after it was listed under another problem": {
			func(s *story) {
				hides := outage
				hides.Includes = []problem.Code{problem.TopicStalled}
				s.holds(1, RoleActive, CauseTopic, stall, loss)
				s.stopped(CauseKafka, hides, loss)
				s.publishes(loss)
			},
			stallOpened + "problem opened problem=g code=possible_loss\nproblem opened problem=c code=kafka_unavailable\n" +
				"problem resolved problem=a code=topic_stalled\nproblem resolved problem=c code=kafka_unavailable\n",
		},
		"an outage of MySQL hides a problem during a stall": {
			func(s *story) {
				s.stopped(CauseTopic, stall, listed("e", problem.CheckpointFailing))
				s.stopped(CauseTopic, listed("h", problem.MySQLUnavailable), stall)
			},
			stallOpened + "problem opened problem=e code=checkpoint_failing\nproblem opened problem=h code=mysql_unavailable\n",
		},
		"a new count is not a dismissal": {
			func(s *story) {
				s.publishes(letters, pending)
				s.journal.Dismissed("f")
				s.journal.Dismissed("d")
				s.publishes()
			},
			lettersOpened + pendingOpened +
				"problem resolved problem=f code=dead_letters\nproblem resolved problem=d code=rows_pending\n",
		},
		"dead letters expire": {
			func(s *story) { s.publishes(letters); s.publishes(skipped) },
			lettersOpened + "problem changed problem=b code=rows_skipped previous=f\n",
		},
		"expired dead letters are listed as skipped a moment earlier": {
			func(s *story) {
				s.publishes(letters)
				s.holds(1, RoleActive, "", letters, skipped)
				s.publishes(skipped)
			},
			lettersOpened + skippedOpened + "problem changed problem=b code=rows_skipped previous=f\n",
		},
		"dead letters end beside older skipped rows": {
			func(s *story) { s.publishes(letters, skipped); s.publishes(skipped) },
			lettersOpened + skippedOpened + "problem resolved problem=f code=dead_letters\n",
		},
		"two stalled topics lose their rule": {
			func(s *story) {
				s.stopped(CauseTopic, stall, listed("e", problem.TopicStalled))
				s.publishes(loss)
			},
			stallOpened + "problem opened problem=e code=topic_stalled\n" +
				"problem changed problem=g code=possible_loss previous=a\n" +
				"problem changed problem=g code=possible_loss previous=e\n",
		},
		"the other instance takes over": {
			func(s *story) { s.publishes(skipped); s.holds(5, RoleStandby, "") },
			skippedOpened + "no longer following a problem, because another instance is active now problem=b " +
				"code=rows_skipped\n",
		},
		"an unfit standby takes over": {
			func(s *story) { s.holds(5, RoleStandby, "", listed("e", problem.StandbyUnfit)); s.publishes() },
			"problem opened problem=e code=standby_unfit\n" +
				"no longer following a problem, because this instance is active now problem=e code=standby_unfit\n",
		},
		"the operator skips a stall": {
			func(s *story) { s.stopped(CauseTopic, stall); s.publishes(skipped) },
			stallOpened + "problem changed problem=b code=rows_skipped previous=a\n",
		},
		"fix repairs a stall": {
			func(s *story) {
				s.stopped(CauseTopic, stall)
				end := s.journal.BeginRepair("a")
				s.publishes(skipped)
				s.publishes()
				end(&Repair{Resolved: true, Published: 1000})
				s.publishes()
			},
			stallRepair + "problem resolved problem=a code=topic_stalled published=1000 discarded=0\n",
		},
		"fix is killed": {
			func(s *story) {
				s.stopped(CauseTopic, stall)
				end := s.journal.BeginRepair("a")
				s.publishes(skipped)
				end(nil)
				s.publishes(skipped)
			},
			stallRepair + "repair interrupted problem=a code=topic_stalled\n" +
				"problem changed problem=b code=rows_skipped previous=a\n",
		},
		"fix leaves a problem open": {
			func(s *story) {
				s.stopped(CauseTopic, stall)
				s.journal.BeginRepair("a")(&Repair{Published: 2, Uncounted: true})
				s.stopped(CauseTopic, stall)
			},
			stallRepair + "repair ended without resolving the problem problem=a code=topic_stalled published=2 " +
				"discarded=unknown\n",
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &story{}
				s.journal = NewJournal(func() Status { return s.status }, slog.New(slog.NewTextHandler(&s.log, nil)))
				c.tell(s)
				if got := storyDetails.ReplaceAllString(s.log.String(), ""); got != c.want {
					t.Errorf("the log has\n%swant\n%s", got, c.want)
				}
			})
		})
	}
}

func TestEachOfManyTopicsIsLoggedOnceWhenItStallsAndWhenItRecovers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var stalls []problem.Problem
		for i := range 2000 {
			stalls = append(stalls, problem.Problem{ID: strconv.Itoa(i), Code: problem.TopicStalled, Blocks: true})
		}
		s := &story{}
		s.journal = NewJournal(func() Status { return s.status }, slog.New(slog.NewTextHandler(&s.log, nil)))
		s.stopped(CauseTopic, stalls...)
		s.stopped(CauseTopic, stalls[:500]...)

		count := func(text string) int { return strings.Count(s.log.String(), text) }
		if opened, resolved := count("problem opened"), count("problem resolved"); opened != 2000 || resolved != 1500 ||
			count("\n") != 3500 || len(s.journal.open) != 500 {
			t.Errorf("%d opened and %d resolved in %d lines, and %d are kept",
				opened, resolved, count("\n"), len(s.journal.open))
		}
	})
}

func TestTheJournalRestsAfterALongStatus(t *testing.T) {
	t.Parallel()
	for topics, want := range map[int]int{0: 60, 99: 60, 400: 30, 2000: 10, 50_000: 10} {
		synctest.Test(t, func(t *testing.T) {
			r := &countingRelay{status: Status{Sink: Sink{Stalled: make([]string, topics)}}}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute+time.Millisecond)
			defer cancel()
			NewJournal(r.Status, slog.New(slog.DiscardHandler)).Run(ctx)
			if r.calls != want {
				t.Errorf("with %d stalled topics, it takes %d statuses in a minute, want %d", topics, r.calls, want)
			}
		})
	}
}
