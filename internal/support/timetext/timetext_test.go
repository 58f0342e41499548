package timetext

import (
	"testing"
	"time"
)

func TestTheFormsThatLanguagesPrint(t *testing.T) {
	const noon, later = "2026-07-01T12:00:00Z", "2026-07-01T12:00:00.25Z"
	for name, c := range map[string]struct{ text, want string }{
		"MySQL":                        {"2026-07-01 13:00:00.250", later},
		"Java's Instant, JavaScript":   {"2026-07-01T12:00:00.250Z", later},
		"Java's OffsetDateTime":        {"2026-07-01T12:00Z", noon},
		"Java's LocalDateTime":         {"2026-07-01T13:00", noon},
		"Java's ZonedDateTime":         {"2026-07-01T14:00+02:00[Europe/Berlin]", noon},
		"Java's SimpleDateFormat":      {"2026-07-01T14:00:00.250+0200", later},
		"Java's pattern X":             {"2026-07-01T07:00:00-05", noon},
		"Java's ISO_OFFSET_DATE":       {"2026-07-01-12:00", noon},
		"Log4j":                        {"2026-07-01T13:00:00,250", later},
		"Python's str":                 {"2026-07-01 14:00:00.250000+02:00", later},
		"Python's timespec of hours":   {"2026-07-01T14+02:00", noon},
		"Python's offset with seconds": {"2026-07-01T12:53:28+00:53:28", noon},
		".NET's o":                     {"2026-07-01T14:00:00.2500000+02:00", later},
		".NET's u":                     {"2026-07-01 12:00:00Z", noon},
		"PHP's DATE_ISO8601":           {"2026-07-01T14:00:00+0200", noon},
		"PHP's DATE_ISO8601_EXPANDED":  {"+2026-07-01T14:00:00+02:00", noon},
		"JavaScript's Temporal":        {"2026-07-01T12:00:00+00:00[UTC][u-ca=iso8601]", noon},
		"the basic format":             {"20260701T120000Z", noon},
		"lower case":                   {"2026-07-01t12:00:00z", noon},
		"milliseconds":                 {"1782907200250", later},
		"eight digits":                 {"20260701", "1970-01-01T05:37:40.701Z"},

		"a zone without an offset": {"2026-07-01T14:00[Europe/Berlin]", ""},
		"a fraction of a minute":   {"2026-07-01T14:00.5Z", ""},
		"an abbreviation":          {"2026-07-01T14:00 CEST", ""},
		"no such day":              {"2026-02-30T14:00Z", ""},
		"no such offset":           {"2026-07-01T14:00+9900", ""},
		"a zero date":              {"0000-00-00 00:00:00", ""},
	} {
		var got string
		if at, err := Parse([]byte(c.text), time.FixedZone("", 3600)); err == nil {
			got = string(AppendISO(nil, at, Shortest))
		}
		if got != c.want {
			t.Errorf("%s: %s is %q, want %q", name, c.text, got, c.want)
		}
	}
}
