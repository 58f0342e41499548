package verify

import "testing"

func TestTheFinalStatusOfARow(t *testing.T) {
	t.Parallel()
	type with = []func(*statusInputs)
	var (
		beforeStart = func(s *statusInputs) { s.afterHistory = statusResult{status: BeforeStart} }
		oldRules    = func(s *statusInputs) { s.afterHistory = statusResult{status: BeforeHistory} }
		noTime      = func(s *statusInputs) { s.timing = hasNoTime }
		zone        = func(s *statusInputs) { s.timing = isInRangeInOtherZone | timeZoneIsAssumed }
		eventTime   = func(s *statusInputs) { s.timing = mayBeBackdated }
		openLoss    = func(s *statusInputs) { s.isNearOpenLoss = true }
		fix         = func(s *statusInputs) {
			s.isNearOpenLoss, s.scope.isForLoss, s.scope.canBeRepublished = true, true, true
		}
		named      = func(s *statusInputs) { s.scope.lossListsRows = true }
		reused     = func(s *statusInputs) { s.scope.idWasReused = true }
		otherTopic = func(s *statusInputs) { s.scope.lossIsElsewhere = true }
		older      = func(s *statusInputs) { s.scope.isOutsideLoss = true }
		cut        = func(s *statusInputs) { s.scope.absenceMayBeExpected = true }
		compacted  = func(s *statusInputs) { s.scope.canBeRepublished = false }
		corrected  = func(s *statusInputs) { s.scope.correctionMayBeLost = true }
	)

	for name, c := range map[string]struct {
		found   Status
		changes with
		want    Status
		counted bool
	}{
		"missing":                 {Missing, nil, Missing, true},
		"before the start":        {Missing, with{beforeStart}, BeforeStart, true},
		"no time":                 {Missing, with{noTime}, Unknown, true},
		"no time, a loss":         {Missing, with{noTime, openLoss}, Missing, true},
		"no time, expired":        {Expired, with{noTime}, Expired, true},
		"another zone":            {Missing, with{zone, openLoss}, Unknown, true},
		"another zone, delivered": {Delivered, with{zone}, Delivered, true},
		"another zone, excused":   {Missing, with{zone, beforeStart}, BeforeStart, false},
		"an event's time":         {Different, with{eventTime, openLoss}, Unknown, true},

		"fix, another zone":          {Missing, with{fix, zone}, Missing, true},
		"fix, another zone, older":   {Missing, with{fix, zone, older}, Unknown, false},
		"fix, another zone, expired": {Expired, with{fix, zone, cut}, Expired, false},
		"fix, surely missing":        {Missing, with{fix, older}, Missing, true},
		"fix, older, maybe expired":  {Missing, with{fix, older, cut}, Missing, false},
		"fix, another topic":         {Missing, with{fix, otherTopic}, Missing, false},
		"fix, expired":               {Expired, with{fix, cut}, Missing, true},
		"fix, expired, compacted":    {Expired, with{fix, cut, compacted}, Expired, true},
		"fix, unknown":               {Unknown, with{fix}, Unknown, true},
		"fix, forgotten rules":       {Different, with{fix, oldRules}, Different, true},
		"fix, before the start":      {Missing, with{fix, beforeStart}, BeforeStart, true},
		"fix, a dead letter":         {DeadLettered, with{fix}, DeadLettered, true},
		"fix, a lost correction":     {Missing, with{fix, corrected, otherTopic}, Unknown, true},
		"fix, named":                 {Missing, with{fix, named}, Missing, true},
		"fix, a reused id":           {Delivered, with{fix, named, reused}, Delivered, false},
	} {
		found := statusResult{c.found, "the join's reason"}
		s := statusInputs{fromJoins: found, afterHistory: found}
		for _, change := range c.changes {
			change(&s)
		}

		got, counted := s.decide()
		if got.status != c.want || counted != c.counted {
			t.Errorf("%s: got %v, %t; want %v, %t", name, got.status, counted, c.want, c.counted)
		}
		if s.scope.isForLoss && got.status == c.found && got != found {
			t.Errorf("%s: the reason is %q", name, got.detail)
		}
	}
}
