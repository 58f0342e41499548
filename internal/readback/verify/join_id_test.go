package verify

import "testing"

func TestWhatARecordWithItsIDShowsAboutARow(t *testing.T) {
	t.Parallel()
	type with = []func(*idComparison)
	var (
		noRecord    = func(v *idComparison) { v.recordExists = false }
		taken       = func(v *idComparison) { v.hasUnusedRecord = false }
		otherKey    = func(v *idComparison) { v.sameKey = false }
		otherValue  = func(v *idComparison) { v.sameValue = false }
		otherSchema = func(v *idComparison) { v.schemaDiffers, v.sameValue = true, false }
		noID        = func(v *idComparison) { v.ids = 0 }
		unique      = func(v *idComparison) { v.ids |= hasUniqueID }
		bad         = func(v *idComparison) { v.routing |= isPoison }
		waits       = func(v *idComparison) { v.state |= awaitsPolling }
		noMark      = func(v *idComparison) { v.state |= isUnmarked }
		headers     = func(v *idComparison) { v.inexact |= headersMayDiffer }
		value       = func(v *idComparison) { v.inexact |= valueMayDiffer }
		route       = func(v *idComparison) { v.inexact |= routeMayDiffer }
		shared      = func(v *idComparison) { v.idIsShared, v.inexact = true, valueMayDiffer|mayShareIDAndKey }
		inLoss      = func(v *idComparison) { v.isNearOpenLoss = true }
		migrated    = func(v *idComparison) { v.isEarlierVersion = true }
		oldSender   = func(v *idComparison) { v.isFromExistingPublisher = true }
		debezium    = func(v *idComparison) { v.isFromDebezium = true }

		missing     = idResult{status: Missing}
		different   = idResult{status: Different}
		unknown     = idResult{status: Unknown}
		inPart      = idResult{status: Delivered, partlyCompared: true}
		inPartByOwn = idResult{status: Delivered, partlyCompared: true, usesRecord: true}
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

		"migrated":               {with{migrated, otherKey}, idResult{status: Delivered, usesRecord: true}},
		"migrated, record taken": {with{migrated, otherKey, taken}, different},
		"an old sender's":        {with{oldSender}, idResult{status: Delivered}},
		"an old sender's, taken": {with{oldSender, inLoss, headers, taken}, unknown},

		"a loss":                 {with{inLoss, headers}, inPartByOwn},
		"a loss, edited":         {with{inLoss, headers, otherValue}, idResult{status: Different, usesRecord: true}},
		"a loss, record taken":   {with{inLoss, headers, taken}, unknown},
		"a loss, unmarked":       {with{inLoss, headers, noMark}, different},
		"a loss, another schema": {with{inLoss, headers, noMark, otherSchema}, inPartByOwn},
		"a loss, a unique id":    {with{inLoss, headers, noMark, unique}, inPart},

		"shared ids":                 {with{shared}, inPartByOwn},
		"shared ids, record taken":   {with{shared, taken}, unknown},
		"shared ids, another value":  {with{shared, otherValue}, unknown},
		"shared ids, another schema": {with{shared, otherSchema}, inPartByOwn},
	} {
		v := idComparison{ids: hasID, recordExists: true, hasUnusedRecord: true, sameKey: true, sameValue: true}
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
