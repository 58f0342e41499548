package status

import (
	"cmp"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"outbox-relay/internal/problem"
)

// maxStalledLabels limits the number of topics that have their own series. The topics with the longest waits are kept.
const maxStalledLabels = 1000

// gauges are all that a Collector exports.
var gauges []*prometheus.Desc

func newGauge(name, help string, labels ...string) *prometheus.Desc {
	desc := prometheus.NewDesc(name, help, labels, nil)
	gauges = append(gauges, desc)
	return desc
}

var (
	readyGauge  = newGauge("outbox_relay_ready", "1 while /readyz returns 200.")
	roleGauge   = newGauge("outbox_relay_role", "1 for this instance's current role.", "role")
	pausedGauge = newGauge("outbox_relay_paused", "1 while an operator has paused publishing.")
	lagGauge    = newGauge("outbox_relay_lag_seconds",
		"Age of the oldest unacknowledged transaction, or the replica's delay; 0 only while known to be caught up.")
	checkpointAgeGauge = newGauge("outbox_relay_checkpoint_age_seconds",
		"Time since the stored checkpoint was last up to date.")
	purgeNearGauge = newGauge("outbox_relay_purge_near",
		"1 while the source may soon purge binlogs that a restart needs.")
	snapshotGauge = newGauge("outbox_relay_snapshot_running",
		"1 while a snapshot is running; the binlog is not read meanwhile.")
	snapshotRowsGauge = newGauge("outbox_relay_snapshot_remaining_rows",
		"Estimated rows that the snapshot has yet to read; 0 without one.")

	problemsGauge    = newGauge("outbox_relay_problems", "Problems that status lists.", "code")
	rowProblemsGauge = newGauge("outbox_relay_row_problems",
		"1 for each reason of a listed possible_loss, rows_skipped or dead_letters, and each table of rows_pending.",
		"code", "reason", "table")
	updatedRowsGauge = newGauge("outbox_relay_updated_rows",
		"Rows with an unpublished UPDATE, until they are replayed or dismissed.")
	parkedKeysGauge = newGauge("outbox_relay_parked_keys",
		"Keys whose records become dead letters until the earlier ones are redriven.")

	stalledRowsGauge = newGauge("outbox_relay_stalled_rows",
		"Rows that have been read and wait for a stalled topic.", "topic")
	stalledAgeGauge = newGauge("outbox_relay_stalled_age_seconds",
		"Age of the oldest row that waits for a stalled topic.", "topic")
	stallRoomGauge = newGauge("outbox_relay_stall_room_bytes",
		"Spool space left for the rows of stalled topics; absent unless rows wait there.")
	stallBlocksGauge = newGauge("outbox_relay_stall_blocks_others",
		"1 while a topic is stalled and the other topics are not being published.")
)

// Collector exports all gauges that are derived from the status of one relay. A scrape takes one status, which can be
// long, so the gauges also agree with each other.
type Collector struct{ Relay interface{ Status() Status } }

// Describe implements prometheus.Collector.
func (*Collector) Describe(ch chan<- *prometheus.Desc) {
	for _, desc := range gauges {
		ch <- desc
	}
}

// Collect implements prometheus.Collector.
func (c *Collector) Collect(ch chan<- prometheus.Metric) {
	s, out := c.Relay.Status(), scrape(ch)
	out.progress(&s)
	out.problems(&s)
	out.stall(cmp.Or(s.Stall, &Stall{OthersFlow: true}))
}

// scrape receives the values of the gauges.
type scrape chan<- prometheus.Metric

func (out scrape) set(gauge *prometheus.Desc, value float64, labels ...string) {
	out <- prometheus.MustNewConstMetric(gauge, prometheus.GaugeValue, value, labels...)
}

func (out scrape) flag(gauge *prometheus.Desc, isSet bool, labels ...string) {
	value := 0.0
	if isSet {
		value = 1
	}
	out.set(gauge, value, labels...)
}

func (out scrape) progress(s *Status) {
	out.flag(readyGauge, s.Ready)
	for _, role := range []Role{RoleActive, RoleStandby} {
		out.flag(roleGauge, s.Role == role, string(role))
	}
	out.flag(pausedGauge, !s.PausedSince.IsZero())
	out.set(lagGauge, s.LagSeconds)
	out.flag(purgeNearGauge, s.PurgeNear != "")
	out.flag(snapshotGauge, s.Snapshot != nil)
	out.set(snapshotRowsGauge, float64(max(cmp.Or(s.Snapshot, &Snapshot{}).Remaining, 0)))

	var age time.Duration
	if !s.Checkpoint.SavedAt.IsZero() {
		age = time.Since(s.Checkpoint.SavedAt)
	}
	out.set(checkpointAgeGauge, age.Seconds())
}

func (out scrape) problems(s *Status) {
	counts := map[problem.Code]float64{}
	for _, p := range s.Problems {
		counts[p.Code]++
	}
	for _, code := range problem.Codes {
		out.set(problemsGauge, counts[code], string(code))
	}
	for p := range s.RowProblems {
		out.set(rowProblemsGauge, 1, string(p.Code), p.Reason, p.Table)
	}

	var updated int64
	for _, u := range s.UpdatedRows {
		updated += u.Rows
	}
	out.set(updatedRowsGauge, float64(updated))
	out.set(parkedKeysGauge, float64(s.Sink.ParkedKeys))
}

func (out scrape) stall(s *Stall) {
	out.flag(stallBlocksGauge, !s.OthersFlow)
	if s.RoomBytes != nil {
		out.set(stallRoomGauge, float64(*s.RoomBytes))
	}
	for _, t := range s.Topics[:min(len(s.Topics), maxStalledLabels)] {
		out.set(stalledRowsGauge, float64(t.Rows), t.Topic)
		out.set(stalledAgeGauge, t.OldestSeconds, t.Topic)
	}
}
