package config_test

import (
	"testing"

	"outbox-relay/config"
	"outbox-relay/internal/testkit/pinned"
)

// A checkpoint stores the rules under these names.
func TestStoredNamesOfATableArePinned(t *testing.T) {
	t.Parallel()
	pinned.JSON(t, pinned.Filled[config.Table](), `{
		"Table":"s1.s2", "Preset":"s3", "Debezium":{"ID":"s4", "Key":"s5", "Payload":"s6", "Timestamp":"s7",
		"Route":"s8", "TopicRegex":"s9", "TopicReplacement":"s10", "Additional":["s11"], "AdditionalMissing":"s12",
		"ExpandJSON":true, "JSONNull":"s13", "TombstoneOnEmpty":true, "KeyConverter":"s14", "ValueConverter":"s15",
		"HeaderConverter":"s16", "ContextHeaders":true, "TopicPrefix":"s17", "Binary":"s18", "BigintUnsigned":"s19",
		"JSONText":"s20", "PositionHeader":true, "TimePrecision":"s21", "DecimalHandling":"s22",
		"TraceColumn":"s23"}, "CloudEvents":{"Mode":"s24", "ID":"s25", "Source":"s26", "Type":"s27", "Subject":"s28",
		"DataSchema":"s29", "DataContentType":"s30", "Extensions":[{"Name":"s31", "Value":"s32"}]}, "Topic":"s33",
		"Key":"s34", "Value":"s35", "Headers":[{"Name":"s36", "Value":"s37"}], "Timestamp":"s38", "TimeZone":"s39",
		"Partition":"s40", "When":{"s41":["s42"]}, "WhenNot":{"s43":["s44"]}, "Columns":{"s45":"s46"},
		"PartitionKey":"s47", "Schema":{"Format":"s48", "Subject":"s49", "Version":"s50", "Message":"s51"},
		"Otherwise":"s52", "Tombstone":true, "NullKey":"s53", "OnUpdate":"s54", "From":"s55",
		"Snapshot":{"Where":"s56", "OrderBy":"s57", "Chunk":58}, "Poll":{"AvailableAt":"s59", "CreatedAt":"s60",
		"LockedBy":"s61", "LockedUntil":"s62", "Processing":"s63", "OrderBy":"s64", "TimeZone":"s65"},
		"AfterPublish":{"Action":"s66", "Retention":67, "Archive":"s68.s69", "ArchiveRetention":70,
		"RetentionRate":71, "Columns":{"Status":"s72", "PublishedAt":"s73", "Attempts":"s74", "LastError":"s75"},
		"Values":{"Pending":"s76", "Published":"s77", "Failed":"s78"}, "MinimalRowImage":true},
		"Poison":{"Policy":"s79", "Topic":"s80", "ParkKeys":true}
	}`)
}
