package verify

import "testing"

func TestWhatARecordWithItsIDShowsAboutARow(t *testing.T) {
	t.Parallel()
	type with = []func(*idEvidence)
	var (
		noRecord    = func(v *idEvidence) { v.found = false }
		taken       = func(v *idEvidence) { v.spare = false }
		otherKey    = func(v *idEvidence) { v.sameKey = false }
		otherValue  = func(v *idEvidence) { v.sameValue = false }
		otherSchema = func(v *idEvidence) { v.otherSchema, v.sameValue = true, false }
		noID        = func(v *idEvidence) { v.ids = 0 }
		unique      = func(v *idEvidence) { v.ids |= uniqueID }
		bad         = func(v *idEvidence) { v.shape |= poison }
		waits       = func(v *idEvidence) { v.state |= waiting }
		noMark      = func(v *idEvidence) { v.state |= unmarked }
		headers     = func(v *idEvidence) { v.loose |= looseHeaders }
		value       = func(v *idEvidence) { v.loose |= looseValue }
		route       = func(v *idEvidence) { v.loose |= looseRoute }
		shared      = func(v *idEvidence) { v.sharedID, v.loose = true, looseValue|ambiguous }
		inLoss      = func(v *idEvidence) { v.nearLoss = true }
		migrated    = func(v *idEvidence) { v.earlierForm = true }
		oldSender   = func(v *idEvidence) { v.formerRelay = true }
		debezium    = func(v *idEvidence) { v.debezium = true }

		missing     = idResult{status: Missing}
		different   = idResult{status: Different}
		unknown     = idResult{status: Unknown}
		inPart      = idResult{status: Delivered, partly: true}
		inPartByOwn = idResult{status: Delivered, partly: true, takes: true}
	)

	for name, c := range map[string]struct {
		changes with
		want    idResult
	}{
		"no record":                   {with{noRecord, headers}, missing},
		"a waiting row reuses the id": {with{waits, headers}, missing},
		"other headers":               {nil, different},
		"marking changes a header":    {with{headers}, inPart},
		"marked and edited":           {with{headers, otherValue}, different},
		"marking changes the value":   {with{value, otherValue}, inPart},
		"another key":                 {with{headers, otherKey}, different},
		"marking changes the key":     {with{headers, route, otherKey}, inPart},
		"another schema":              {with{otherSchema}, inPart},
		"Debezium's must be equal":    {with{debezium, headers}, different},

		"no id":                 {with{noID}, missing},
		"no id, loose headers":  {with{noID, headers}, unknown},
		"no id, no record":      {with{noID, headers, noRecord}, missing},
		"no id, another schema": {with{noID, otherSchema}, unknown},
		"no id, waiting":        {with{noID, headers, waits}, missing},
		"no id, poison":         {with{noID, headers, bad}, missing},

		"migrated":               {with{migrated, otherKey}, idResult{status: Delivered, takes: true}},
		"migrated, record taken": {with{migrated, otherKey, taken}, different},
		"an old sender's":        {with{oldSender}, idResult{status: Delivered}},
		"an old sender's, taken": {with{oldSender, inLoss, headers, taken}, unknown},

		"a loss":                 {with{inLoss, headers}, inPartByOwn},
		"a loss, edited":         {with{inLoss, headers, otherValue}, idResult{status: Different, takes: true}},
		"a loss, record taken":   {with{inLoss, headers, taken}, unknown},
		"a loss, unmarked":       {with{inLoss, headers, noMark}, different},
		"a loss, another schema": {with{inLoss, headers, noMark, otherSchema}, inPartByOwn},
		"a loss, a unique id":    {with{inLoss, headers, noMark, unique}, inPart},

		"shared ids":                 {with{shared}, inPartByOwn},
		"shared ids, record taken":   {with{shared, taken}, unknown},
		"shared ids, another value":  {with{shared, otherValue}, unknown},
		"shared ids, another schema": {with{shared, otherSchema}, inPartByOwn},
	} {
		v := idEvidence{facts: facts{ids: hasID}, found: true, spare: true, sameKey: true, sameValue: true}
		for _, change := range c.changes {
			change(&v)
		}

		got := v.decide()
		c.want.detail = got.detail
		if got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}
