package router_test

import (
	"testing"

	"outbox-relay/internal/testkit/pinned"
	"outbox-relay/router"
)

// The fingerprints in a checkpoint are hashes of this JSON, so the order of the members matters too.
func TestHashedFormOfARuleIsPinned(t *testing.T) {
	t.Parallel()
	pinned.JSON(t, pinned.Filled[router.Rule](), `{
		"Table":"s1", "Preset":"s2", "Debezium":{"ID":"s3", "Key":"s4", "Payload":"s5", "Timestamp":"s6",
		"RouteBy":"s7", "TopicRegex":"s8", "TopicReplacement":"s9", "Additional":["s10"], "AdditionalMissing":"s11",
		"ExpandJSON":true, "JSONNull":"s12", "TombstoneOnEmpty":true, "KeyConverter":"s13", "ValueConverter":"s14",
		"HeaderConverter":"s15", "NoContextHeaders":true, "TopicPrefix":"s16", "RunID":"s17", "Binary":"s18",
		"UnsignedBigint":"s19", "JSONText":"s20", "NoPositionHeader":true, "TimePrecision":"s21",
		"DecimalHandling":"s22", "TraceColumn":"s23"}, "CloudEvents":{"Mode":"s24", "ID":"s25", "Source":"s26",
		"Type":"s27", "SourcePrefix":"s28", "Subject":"s29", "DataSchema":"s30", "DataContentType":"s31",
		"Extensions":[{"Name":"s32", "Value":"s33"}]}, "Topic":"s34", "Key":"s35", "Value":"s36",
		"Headers":[{"Name":"s37", "Value":"s38"}], "Timestamp":"s39", "TimeZone":"s40", "Partition":"s41",
		"When":{"s42":["s43"]}, "Otherwise":"s44", "Tombstone":true, "NullKey":"s45", "Poison":"s46",
		"WhenNot":{"s47":["s48"]}, "Columns":{"s49":"s50"}, "PartitionKey":"s51", "Subject":"s52", "Revision":53
	}`)
}

// Unicode 16 gave ɤ the capital U+A7CB. A key that followed the new mapping would move to another partition.
func TestCaseFiltersDoNotFollowANewerUnicode(t *testing.T) {
	t.Parallel()
	tbl, cells := sampleRow(t)
	rule := valueRule("{nothing|or:'éɤ'|upper} {nothing|or:'É\uA7CB'|lower}")
	if got, want := string(mustRoute(t, tbl, cells, rule).Value), "Éɤ é\uA7CB"; got != want {
		t.Errorf("got %+q, want %+q", got, want)
	}
}
