package takeover

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"time"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/support/timetext"
)

var isoTime = regexp.MustCompile(`^\d{4}-\d\d-\d\dT\d\d:`)

// timeForm is a chain of filters, and what it makes of a time.
type timeForm struct {
	filters string
	format  func(time.Time) []byte
}

func isoForm(digits int) timeForm {
	filters := "|iso8601"
	if digits != timetext.Shortest {
		filters += ":" + strconv.Itoa(digits)
	}
	return timeForm{filters, func(t time.Time) []byte { return timetext.AppendISO(nil, t, digits) }}
}

func (f timeForm) replacing(pattern, with string) timeForm {
	compiled := regexp.MustCompile(pattern)
	return timeForm{
		fmt.Sprintf("%s|replace:/%s/%s/", f.filters, pattern, with),
		func(t time.Time) []byte { return compiled.ReplaceAll(f.format(t), []byte(with)) },
	}
}

// timeForms are the ways in which senders print a time, the plainest first.
var timeForms = sync.OnceValue(func() []timeForm {
	inUTC := []timeForm{
		isoForm(0), isoForm(3), isoForm(6), isoForm(7), isoForm(9), isoForm(timetext.Shortest),
		isoForm(6).replacing(`([.]000)?000Z`, "Z"), // Java's Instant prints digits in groups of three
		isoForm(6).replacing(`[.]0+Z`, "Z"),        // Python's isoformat prints six or none
	}

	all := slices.Clone(inUTC)
	for _, f := range inUTC {
		all = append(all, f.replacing("Z", "+00:00"), f.replacing("Z", ""))
	}

	millis := func(t time.Time) []byte { return strconv.AppendInt(nil, t.UnixMilli(), 10) }
	micros := func(t time.Time) []byte { return strconv.AppendInt(nil, t.UnixMicro(), 10) }
	return append(all, timeForm{"|epoch_ms", millis}, timeForm{"|epoch_us", micros})
})

// times returns a template for each series that has the sent times in another form.
func (s *sample) times(sent texts) []template {
	var inUTC, local []template
	for _, one := range s.series {
		offset, ok := offsetOf(one, sent)
		if !ok {
			continue
		}
		zone := time.FixedZone("", int(offset.Seconds()))
		form := slices.IndexFunc(timeForms(), func(f timeForm) bool { return f.yields(one.texts, zone, sent) })
		if form < 0 {
			continue
		}

		one.unfiltered = one.reference
		if offset != 0 {
			one.reference += "|from_zone:" + time.Unix(0, 0).In(zone).Format("-07:00")
		}
		one.reference += timeForms()[form].filters

		if t := one.template(); offset == 0 {
			inUTC = append(inUTC, t)
		} else {
			t.hasOffset = true
			local = append(local, t)
		}
	}
	return append(inUTC, local...)
}

// offsetOf returns the offset from UTC with which a series would have the first sent time, if a zone can have it.
func offsetOf(one series, sent texts) (offset time.Duration, ok bool) {
	const step, largest = 15 * time.Minute, 14 * time.Hour

	i := slices.IndexFunc(sent, func(text []byte) bool { return text != nil })
	if i < 0 || one.unfiltered != "" || one.column == nil {
		return 0, false
	}
	own, ownErr := timetext.Parse(one.texts[i], time.UTC)
	old, oldErr := timetext.Parse(sent[i], time.UTC)
	if micros, err := strconv.ParseInt(string(sent[i]), 10, 64); err == nil && oldErr != nil {
		old, oldErr = time.UnixMicro(micros), nil // the number is too large for milliseconds
	}
	if ownErr != nil || oldErr != nil {
		return 0, false
	}

	offset = own.Sub(old).Round(step)
	return offset, offset == 0 || offset.Abs() <= largest && one.column.Type == event.ColumnDatetime
}

func (f timeForm) yields(own texts, zone *time.Location, sent texts) bool {
	return slices.EqualFunc(own, sent, func(text, old []byte) bool {
		if text == nil {
			return old == nil
		}
		t, err := timetext.Parse(text, zone)
		return err == nil && same(f.format(t), old)
	})
}
