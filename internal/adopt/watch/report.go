package watch

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"time"

	"outbox-relay/internal/support/extsort"
)

// Kind is what is wrong with an event.
type Kind uint8

// The kinds of findings, the worst last.
const (
	none Kind = iota
	Repeated
	Late
	Unknown
	Reordered
	Missing
)

var kindNames = []string{"", "repeated", "late", "unknown", "reordered", "missing"}

func (k Kind) String() string { return kindNames[k] }

// MarshalText returns the kind's name.
func (k Kind) MarshalText() ([]byte, error) { return []byte(k.String()), nil }

// UnmarshalText reads the result of MarshalText.
func (k *Kind) UnmarshalText(text []byte) error {
	i := slices.Index(kindNames, string(text))
	if i < 0 {
		return fmt.Errorf("unknown kind of finding %q", text)
	}
	*k = Kind(i)
	return nil
}

// Location is where a record is.
type Location struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"`
}

func (l Location) String() string {
	return fmt.Sprintf("%s partition %d offset %d", l.Topic, l.Partition, l.Offset)
}

// Finding names one event.
type Finding struct {
	Kind   Kind      `json:"kind"`
	ID     string    `json:"id"`
	Time   time.Time `json:"time,omitzero"`    // of the row
	Record *Location `json:"record,omitempty"` // its first
	Detail string    `json:"detail"`
}

// Counts are numbers of rows since the period began. Each row is in one of Delivered, Missing, Waiting, TooNew and
// Unknown.
type Counts struct {
	Rows      int64 `json:"rows"`
	Delivered int64 `json:"delivered"`
	Missing   int64 `json:"missing"`
	Late      int64 `json:"late"`    // delivered late, or Waiting
	Waiting   int64 `json:"waiting"` // late, and still without a record
	TooNew    int64 `json:"too_new"`
	Unknown   int64 `json:"unknown"`
	Repeated  int64 `json:"repeated"`
	Reordered int64 `json:"reordered"`

	// Of the delivered rows, OrderChecked were compared with another of their key, and OnlyCounted have the id or
	// content of another row.
	OrderChecked int64 `json:"order_checked"`
	OnlyCounted  int64 `json:"only_counted"`

	// DelayChecked are the delivered rows whose timestamp shows their delay. The timestamps of copiedTimes cannot be told
	// from the times of their rows.
	DelayChecked int64 `json:"delay_checked"`
	copiedTimes  int64

	RecordsWithoutID int64 `json:"records_without_id"`

	// InsertsRead are the rows whose INSERT was read from the binlog. Of those, CommittedAlone had a transaction that
	// changed no table except outbox tables.
	InsertsRead    int64 `json:"inserts_read"`
	CommittedAlone int64 `json:"committed_alone"`
}

// plus adds the rows that have no record.
func (c Counts) plus(absent Counts) Counts {
	c.Missing += absent.Missing
	c.Late += absent.Late
	c.Waiting += absent.Waiting
	c.TooNew += absent.TooNew
	c.Unknown += absent.Unknown
	c.Rows = c.Delivered + c.Missing + c.Waiting + c.TooNew + c.Unknown
	return c
}

// Delay is the time from a row to the timestamp of its first record, in seconds.
type Delay struct {
	P50 float64 `json:"p50"`
	P90 float64 `json:"p90"`
	P99 float64 `json:"p99"`
	Max float64 `json:"max"`
}

// Report is the result of a round. The caller closes it.
type Report struct {
	Counts Counts `json:"counts"`
	// Delay is nil unless the timestamps show it.
	Delay *Delay `json:"delay_seconds,omitempty"`
	// LongestWait is the age of the oldest waiting row.
	LongestWait float64 `json:"longest_wait_seconds"`
	// Binlog is set if order and deleted rows were checked.
	Binlog bool `json:"binlog"`
	// Complete is false if a loss could have gone unnoticed for a reason in Notes.
	Complete bool     `json:"complete"`
	Topics   []string `json:"topics"`
	Notes    []string `json:"notes,omitempty"`
	// AloneByType has the event types of Counts.CommittedAlone, the type with the most such rows first.
	AloneByType []TypeCount `json:"committed_alone_by_type,omitempty"`

	findings *extsort.Sorter
}

func newReport(dir string) *Report { return &Report{findings: extsort.New(dir, sortMemory)} }

// Close drops the findings.
func (r *Report) Close() { r.findings.Close() }

// Wrong reports whether a row is missing or out of order.
func (r *Report) Wrong() bool { return r.Counts.Missing+r.Counts.Reordered > 0 }

// DelayUnknown reports whether rows were delivered, but their timestamps do not show when. Counts.Late is then only a
// lower bound.
func (r *Report) DelayUnknown() bool { return r.Delay == nil && r.Counts.Delivered > 0 }

// Proved reports whether rows were checked, and all that are old enough could be.
func (r *Report) Proved() bool {
	return r.Complete && r.Counts.Delivered > 0 && r.Counts.Waiting+r.Counts.Unknown == 0
}

func (r *Report) add(ctx context.Context, f *Finding) error {
	data, err := json.Marshal(f)
	if err != nil {
		return err
	}
	key := extsort.Key{Group: uint64(Missing - f.Kind), Rank: uint64(max(f.Time.UnixMicro(), 0))}
	return r.findings.Add(ctx, key, data)
}

// Each visits what this round has found: the worst kind first, and the oldest row of a kind first.
func (r *Report) Each(ctx context.Context, visit func(*Finding) error) error {
	return r.findings.Each(ctx, func(_ extsort.Key, data []byte) error {
		var f Finding
		if err := json.Unmarshal(data, &f); err != nil {
			return err
		}
		return visit(&f)
	})
}

// bucketWidth is the ratio of a histogram's bounds.
const bucketWidth = 1.01

// histogram counts durations to within one percent.
type histogram struct {
	buckets []int64 // i counts those of up to bucketWidth^i milliseconds
	total   int64
	longest time.Duration
}

func (h *histogram) add(d time.Duration) {
	i := int(math.Ceil(math.Log(max(d.Seconds()*1000, 1)) / math.Log(bucketWidth)))
	if i >= len(h.buckets) {
		h.buckets = append(h.buckets, make([]int64, i+1-len(h.buckets))...)
	}
	h.buckets[i]++
	h.total++
	h.longest = max(h.longest, d)
}

// percentiles returns nil if nothing was counted.
func (h *histogram) percentiles() *Delay {
	if h.total == 0 {
		return nil
	}
	longest := float64(h.longest.Milliseconds())
	at := func(percent int64) float64 {
		i := 0
		for below := h.buckets[0]; 100*below < percent*h.total; below += h.buckets[i] {
			i++
		}
		return min(math.Round(math.Pow(bucketWidth, float64(i))), longest) / 1000
	}
	return &Delay{P50: at(50), P90: at(90), P99: at(99), Max: longest / 1000}
}
