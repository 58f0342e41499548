package httpd

import (
	"testing"
	"time"

	"outbox-relay/internal/status"
)

func TestAnAuditOfTheBinlogAloneIsNeitherVerifiedNorAWarning(t *testing.T) {
	t.Parallel()
	var s source
	s.Audit = &status.Audit{Through: time.Now(), Clean: true}
	if got := s.Audited(); got.Value != "checked" || got.Tone != "" {
		t.Errorf("the tile is %+v", got)
	}
}
