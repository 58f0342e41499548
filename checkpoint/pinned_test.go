package checkpoint

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/problem"
	"outbox-relay/internal/problem/loss"
	"outbox-relay/internal/problem/rowlist"
	"outbox-relay/internal/testkit/pinned"
)

// Filled also numbers the fields that are tagged "-". Adding or removing such a field shifts the later numbers in these
// two tests, which is harmless as long as the keys and their order stay the same.

func TestPinnedEnvelope(t *testing.T) {
	t.Parallel()
	pinned.JSON(t, pinned.Filled[envelope](), `
		{"format":"s1","version":2,"checksum":"s3","checkpoint":4,"kafka_cluster":"s5","origin":"s6",
		"retired_tables":["s7"],"rule_history":"s8","updated_rows":[{"table":"s9","since":"1970-01-01T00:00:10Z",
		"reasons":["s11"],"last":12,"key":["s13"],"ids":{"s14":15},"unlisted":16,"last_unlisted":17,
		"trail":{"lowest":"18","highest":"19","sum":"20"},"topics":["s21"]}],"skipped_rows":[{"table":"s22",
		"since":"1970-01-01T00:00:23Z","reasons":["s24"],"last":25,"key":["s26"],"ids":{"s27":28},"unlisted":29,
		"last_unlisted":30,"trail":{"lowest":"31","highest":"32","sum":"33"},"topics":["s34"]}],
		"possible_loss_rows":{"s35":[{"table":"s36","key":["s37"],"ids":"38..39,s40","wide":true,"undated":true}]},
		"filled_rows":[{"table":"s41","since":"1970-01-01T00:00:42Z","reasons":["s43"],"last":44,"key":["s45"],
		"ids":{"s46":47},"unlisted":48,"last_unlisted":49,"trail":{"lowest":"50","highest":"51","sum":"52"},
		"topics":["s53"]}],"incidents":[{"id":"s54","code":"s55","reason":"s56","what":"s57",
		"blocks_publishing":true,"since":"1970-01-01T00:00:58Z","topic":"s59","rows":{"count":60,"table":"s61",
		"first_ids":["s62"],"from":"1970-01-01T00:01:03Z","to":"1970-01-01T00:01:04Z"},"effects":["s65"],
		"steps":[{"kind":"s66","text":"s67","command":"s68","restarts":true,"by_hand":true}]}],"topic_ids":"s79",
		"early_deletes":{"s80":"1970-01-01T00:01:21Z"},"highest_ids":{"s82":{"id":83,"file":"s84",
		"commit_micros":85}},"topic_offsets":"s86","open_codes":["s87"],"gaps":[{"cause":"s88","tables":["s89"],
		"after":"","since":"1970-01-01T00:01:30Z","until":"1970-01-01T00:01:31Z","needs_snapshot":true}]}`)
	pinned.JSON(t, envelope{}, `{"format":"","version":0,"checksum":"","checkpoint":null}`)
}

func TestPinnedContent(t *testing.T) {
	t.Parallel()
	pinned.JSON(t, pinned.Filled[storedContent](), `
		{"name":"s1","gtid_set":"","begun":[{"gtid":"s2","rows":3,"commit_micros":4}],"skips":[{"position":"s5",
		"table":"s6","id":"Bw==","commit_micros":8,"dead_letter":true}],
		"snapshot":{"started":"1970-01-01T00:00:09Z","tables":[{"table":"s10","key":["s11"],"until":12,"after":13,
		"rows":14}],"done":[{"table":"s15","key":["s16"],"until":17,"after":18,"rows":19}],"ended":""},
		"source_uuid":"s20","binlog_file":"s21","binlog_position":22,"last":{"gtid":"s23","commit_micros":24},
		"tables":["s25"],"columns":26,"servers":27,"marking":28,"possible_losses":[{"id":"s29","reason":"s30",
		"detail":"s31","from":"1970-01-01T00:00:32Z","to":"1970-01-01T00:00:33Z","open":true,"tables":["s34"],
		"topics":["s35"],"rewind":"1970-01-01T00:00:36Z"}],"audit":43,"stalled":{"through":"",
		"waiting":[{"topics":["s44"],"through":""}],"latest_micros":45,"last":{"gtid":"s46","commit_micros":47},
		"rules":"s48"},"topic_skips":[{"topic":"s49","through":"","latest_micros":50,"listed":"",
		"first":{"51":["s52"]},"partitions":53,"snapshot":true,"dead_letter":true,"rules":"s54"}],"polling":true,
		"paused":"1970-01-01T00:00:55Z","fencing_token":56,"instance":"s57","time":"1970-01-01T00:00:58Z",
		"cursor":{"kind":"s139","position":""}}`)
	pinned.JSON(t, storedContent{}, `
		{"name":"","gtid_set":null,"source_uuid":"","binlog_file":"","binlog_position":0,"tables":null,
		"fencing_token":0,"instance":"","time":"0001-01-01T00:00:00Z"}`)
}

// The checksum covers the members that are empty too, so it matters which of them are omitted.
func TestPinnedEmptyParts(t *testing.T) {
	t.Parallel()
	pinned.JSON(t, []any{Begun{}, Last{}, Skip{}, Snapshot{}, SnapshotTable{}, storedCursor{}, HighestID{}}, `
		[{"gtid":"","rows":0},{"gtid":"","commit_micros":0},{"position":""},{"started":"0001-01-01T00:00:00Z"},
		{"table":"","rows":0},{"kind":"","position":null},{"id":0,"file":"","commit_micros":0}]`)
	pinned.JSON(t, []any{Stalled{}, WaitingTopics{}, TopicSkip{}}, `
		[{"through":null,"latest_micros":0,"rules":""},{"topics":null},{"topic":"","through":null,
		"latest_micros":0}]`)
	pinned.JSON(t, []any{Gap{}, GapDeleted, GapWaiting, GapMoved}, `
		[{"cause":"","tables":null,"until":"0001-01-01T00:00:00Z"},"deleted","waiting","moved"]`)
	pinned.JSON(t, []any{loss.Loss{}, loss.Rows{}, rowlist.TableRows{}, rowlist.UnlistedChecksum{}}, `
		[{"id":"","reason":"","detail":"","to":"0001-01-01T00:00:00Z"},{"table":""},{"table":"",
		"since":"0001-01-01T00:00:00Z","reasons":null,"last":0},{"sum":"0"}]`)
	pinned.JSON(t, []any{problem.Problem{}, problem.Rows{}, problem.Step{}}, `
		[{"id":"","code":"","what":"","blocks_publishing":false},{},{"kind":"","text":""}]`)
}

func TestPinnedPositions(t *testing.T) {
	t.Parallel()
	var stored []any
	for _, text := range []string{
		"3e11fa47-71ca-11e1-9e33-c80aa9429562:1-5:7:blue:1-2", "0-1-100,1-2-7", "binlog.000007:236",
	} {
		set, err := gtid.ParseSet(text)
		if err != nil {
			t.Fatal(err)
		}
		s := toStored(&Checkpoint{GTIDSet: set})
		stored = append(stored, s.GTIDSet, s.Cursor)
	}
	pinned.JSON(t, stored, `
		["3e11fa47-71ca-11e1-9e33-c80aa9429562:1-5:7:blue:1-2",null,"",{"kind":"mariadb-gtid",
		"position":"0-1-100,1-2-7"},"",{"kind":"file-offset","position":"binlog.000007:236"}]`)
}

// JSON has several ways to write these characters, and each gives another checksum.
func TestPinnedMarshalOfSpecialCharacters(t *testing.T) {
	t.Parallel()
	const text = "<&>\u2028\u2029é注😀"
	data, err := Marshal(&Checkpoint{
		Name: "orders", GTIDSet: new(gtid.Set), Tables: []string{text, "\"\\/\b\f\n\r\t\x00"},
		Columns: json.RawMessage(`[ {"table": "` + text + `\u00e9\/"} ]`),
		Time:    time.Date(2026, 1, 2, 3, 4, 5, 600, time.FixedZone("", 3600)),
	})
	if err != nil {
		t.Fatal(err)
	}

	const want = `{
  "format": "outbox-relay checkpoint",
  "version": 1,
  "checksum": "2165ec27645ef10cf4615787725512d6fd715460d7599c4a910583cfa496ffeb",
  "checkpoint": {
    "name": "orders",
    "gtid_set": "",
    "source_uuid": "",
    "binlog_file": "",
    "binlog_position": 0,
    "tables": [
      "\u003c\u0026\u003e\u2028\u2029é注😀",
      "\"\\/\b\f\n\r\t\u0000"
    ],
    "columns": [
      {
        "table": "\u003c\u0026\u003e\u2028\u2029é注😀\u00e9\/"
      }
    ],
    "fencing_token": 0,
    "instance": "",
    "time": "2026-01-02T02:04:05.0000006Z"
  }
}
`
	// Release 0.11.0 stored the literal. Only the version has changed since, and the checksum does not cover it.
	if today := strings.Replace(want, `"version": 1`, `"version": 8`, 1); string(data) != today {
		t.Errorf("the stored checkpoint is\n%s\nwant\n%s", data, today)
	}
	if c, err := Unmarshal([]byte(want), "orders"); err != nil || c.Tables[0] != text {
		t.Errorf("the stored checkpoint was read as %+v, %v", c, err)
	}
}

// For a byte that is not valid UTF-8, Go 1.26 writes the escape of U+FFFD, and Go 1.27 writes the character itself.
// The checksum covers the text as it was stored, so every release must accept both forms.
func TestPinnedFormsOfInvalidUTF8(t *testing.T) {
	t.Parallel()
	for form, sum := range map[string]string{
		`\ufffd`: "cae61e26073757b4b7d986f54148adce5f6a8a27a2428ad7ac56f5787716693b",
		"\ufffd": "bb229c503a692360575621a85443f8e8f55d399b4a4117ffc57557c23de792a3",
	} {
		stored := `{"format":"outbox-relay checkpoint","version":1,"checksum":"` + sum + `",
			"checkpoint":{"name":"orders","gtid_set":"","instance":"a` + form + `b"}}`
		if c, err := Unmarshal([]byte(stored), "orders"); err != nil || c.Instance != "a\ufffdb" {
			t.Errorf("the checkpoint with %+q was read as %+v, %v", form, c, err)
		}
	}
}
