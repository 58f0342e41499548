package compat

import (
	"testing"

	"outbox-relay/internal/status"
	"outbox-relay/internal/testkit/kittest"
	"outbox-relay/internal/testkit/sandbox"
)

// The release publishes ZEROFILL and FLOAT(M,D) columns without their padding, and stores layouts that lack it.
func TestRecordsWithoutPaddingStayDeliveredAfterAnUpgrade(t *testing.T) {
	t.Parallel()
	need(t, eleventh)
	s := newDeletingSite(t, sandbox.SharedMySQL(t))
	s.sql("ALTER TABLE outbox MODIFY id INT(5) ZEROFILL AUTO_INCREMENT, MODIFY payload FLOAT(10,2), " +
		"MODIFY created_at DATETIME(6) NOT NULL DEFAULT CURRENT_TIMESTAMP(6)")
	const key = "--set=tables.0.key={id}"

	// The audit has begun, but the release stops before it has checked its row.
	address, stop := s.start(eleventh, key)
	s.awaitAudited(address, 0)
	stop()
	s.insert(`('a', 'Placed', 12345.67)`)
	run(t, s.dir, eleventh.binary, "run", "--until-caught-up", key, "--set=audit.delay=1h")

	s.insert(`('a', 'Placed', 12345.67)`)
	run(t, s.dir, current.binary, "run", "--until-caught-up", key, "--set=audit.delay=1h")
	s.wantRecords("1=12345.7 00002=12345.67")
	run(t, s.dir, current.binary, "verify", "--strict", key)

	address, stop = s.start(current, key, "--set=tables.0.after_publish.retention=1s")
	s.awaitAuditedToNow(address, 2)
	s.awaitStatus(address, "both rows to be deleted", func(status status.Status) bool {
		kittest.Equal(t, len(status.PossibleLosses), 0)
		return s.rows("TRUE") == ""
	})
	stop()

	s.insert(`('a', 'Placed', 12345.67)`)
	run(t, s.dir, eleventh.binary, "run", "--until-caught-up", key)
	s.wantRecords("1=12345.7 00002=12345.67 3=12345.7")
}
