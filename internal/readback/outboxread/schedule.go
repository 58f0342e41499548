package outboxread

import (
	"context"
	"slices"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/mysqlconn"
)

// Schedule is the time before which polling does not publish a row.
type Schedule struct {
	Column string    // the column that has the time
	Text   string    // the column's value, as SELECT prints it
	Due    time.Time // in UTC; zero if the row has no such time
	// MayStillWait is set if Due has passed only in the zone that is assumed for a DATETIME. The relay holds such a row
	// back if it has seen that the application writes another zone.
	MayStillWait bool
}

// ScheduleOf returns when a row from a polled table is due. It opens a connection if the row has such a time, so it is
// meant for a few rows.
func (r *Reader) ScheduleOf(ctx context.Context, row *Row) (Schedule, error) {
	name := r.TableOf(row)
	at := slices.IndexFunc(r.Tables, func(t Table) bool { return t.Name == name })
	if at < 0 {
		return Schedule{}, nil
	}
	policy := r.Tables[at].Policy
	i := row.Column(policy.AvailableAt)
	if i < 0 || row.Cells[i].State != event.CellValue {
		return Schedule{}, nil
	}

	c, err := mysqlconn.Dial(ctx, r.Login)
	if err != nil {
		return Schedule{}, err
	}
	defer c.Close()

	// findTimeColumn looks for Table.CreatedAt, so this Table makes it describe available_at.
	delayed := Table{CreatedAt: policy.AvailableAt, Policy: policy}
	column, err := findTimeColumn(ctx, c, &delayed, row.Table.Columns, &Selection{})
	micros := column.micros(row.Cells)
	if err != nil || micros == 0 {
		return Schedule{}, err
	}

	due := time.UnixMicro(micros).UTC()
	isScheduled := row.Micros > 0 && due.Sub(time.UnixMicro(row.Micros)) > time.Minute
	overdue := time.Since(due)
	return Schedule{
		Column: column.Name, Text: string(row.AppendText(nil, i)), Due: due,
		MayStillWait: column.Type == event.ColumnDatetime && isScheduled && overdue >= 0 && overdue < maxZoneDifference,
	}, nil
}
