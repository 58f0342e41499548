package rulehistory

import (
	"compress/zlib"
	"encoding/base64"
	"encoding/json"
	"io"
	"strings"
	"testing"

	"outbox-relay/internal/testkit/pinned"
	"outbox-relay/router"
)

func TestPinnedHistory(t *testing.T) {
	t.Parallel()
	pinned.JSON(t, pinned.Filled[storedHistory](), `
		{"horizon":{"position":"","begun":[{"gtid":"s8","rows":9,"commit_micros":10}],"passed":11,"at":12},
		"starts":[{"position":"","begun":[{"gtid":"s13","rows":14,"commit_micros":15}],"passed":16,"at":17,
		"tables":["s18"],"snapshots":["s19"],"inherited":["s20"],"resumed":true,"polled":true,"planned":true,
		"contents":{"s21":{"empty":true,"column":"s22","last":23,"pending":true,"first_pending":24}}}],
		"move":{"position":"","begun":[{"gtid":"s25","rows":26,"commit_micros":27}],"passed":28,"at":29,
		"tables":["s30"],"snapshots":["s31"],"inherited":["s32"],"resumed":true,"polled":true,"planned":true,
		"contents":{"s33":{"empty":true,"column":"s34","last":35,"pending":true,"first_pending":36}}},
		"skips":[{"position":"s37","table":"s38","id":"Jw==","topic":"s40","transactions":"","at":41}],
		"permits":[{"transactions":"","since":42,"at":43,"limits":{"s44":{"bytes":45,"compression":"s46"}},
		"until":47}],"renames":{"tables":[{"from":{"Schema":"s48","Name":"s49"},"to":{"Schema":"s50","Name":"s51"},
		"fold_case":true,"gtid":"s52","micros":53,"replaced":true,"polled":true,"read":"","resume":"","layout":54,
		"written":true,"dismissed":true,"passed":"","unread":"","caught_up":true,"followed":true}],
		"columns":[{"table":"s55","from":"s56","to":"s57"}],"vacated":[{"Schema":"s58","Name":"s59"}]},
		"retentions":[{"table":"s60","millis":61}],"rules":[{"table":"s62","settings":63}],"periods":[{"rules":[64],
		"end":{"position":"","begun":[{"gtid":"s65","rows":66,"commit_micros":67}],"passed":68,"at":69}}]}`)
	pinned.JSON(t, []any{storedHistory{}, storedPeriod{}, Rule{}, Boundary{}, Start{}, Content{}, Skip{}}, `
		[{"rules":null,"periods":null},{"rules":null},{"table":"","settings":null},{"at":0},{"at":0},{},{"at":0}]`)
	pinned.JSON(t, []any{Permit{}, Renames{}, TableRename{}, ColumnRename{}}, `
		[{"transactions":null,"since":0,"at":0},{},{"from":{"Schema":"","Name":""},"to":{"Schema":"","Name":""},
		"gtid":"","micros":0},{"table":"","from":"","to":""}]`)
}

// The output of zlib may differ between versions of Go, so only its content is compared.
func TestPinnedCompressedHistory(t *testing.T) {
	t.Parallel()
	// Go 1.26 wrote this.
	const stored = "eJxcjjEKAkEMRXuP8esgrmXOYScpsu6gC7IzTGI15O4yDito+9/jJQ3mWt3A1wZ18ERwnZ+pL7BHLkeFhBDqa4xtcPBO" +
		"CZbc1+1u4IZLLusNDEUE/bnzrxs9W1Jd8zLC+4mTENK29Fx/6fwpfSFNEhKHdwAAAP//eQo9KQ=="
	h := Decode(stored)
	if h == nil {
		t.Fatal("the stored history cannot be read")
	}

	r, err := zlib.NewReader(base64.NewDecoder(base64.StdEncoding, strings.NewReader(h.encode())))
	if err != nil {
		t.Fatal(err)
	}
	text, err := io.ReadAll(r)
	if err != nil {
		t.Fatal(err)
	}
	pinned.JSON(t, json.RawMessage(text), `{"starts":[{"at":1,"tables":["shop.a"]}],
		"rules":[{"table":"shop.a","settings":{"Topic":"a"}},{"table":"shop.b","settings":{}}],
		"periods":[{"rules":[0],"end":{"at":2}},{"rules":[0,1]}]}`)
}

func TestPinnedUnwatchedRenamesID(t *testing.T) {
	t.Parallel()
	renames := UnwatchedRenames{
		{GTID: "a:7", To: router.TableName{Schema: "shop", Name: "outbox_old"}},
		{GTID: "a:9", To: router.TableName{Schema: "my.app", Name: "outbox"}},
	}
	if got, want := renames.ID(), "27503f4f"; got != want {
		t.Errorf("the id is %v, want %v", got, want)
	}
}
