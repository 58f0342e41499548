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
		"tables":["s18"],"snapshots":["s19"],"resumed":true,"polled":true,"planned":true,
		"contents":{"s20":{"empty":true,"column":"s21","last":22,"pending":true,"first_pending":23}}}],
		"move":{"position":"","begun":[{"gtid":"s24","rows":25,"commit_micros":26}],"passed":27,"at":28,
		"tables":["s29"],"snapshots":["s30"],"resumed":true,"polled":true,"planned":true,
		"contents":{"s31":{"empty":true,"column":"s32","last":33,"pending":true,"first_pending":34}}},
		"skips":[{"position":"s35","table":"s36","id":"JQ==","topic":"s38","transactions":"","at":39}],
		"permits":[{"transactions":"","since":40,"at":41,"limits":{"s42":{"bytes":43,"compression":"s44"}},
		"until":45}],"renames":{"tables":[{"from":{"Schema":"s46","Name":"s47"},"to":{"Schema":"s48","Name":"s49"},
		"fold_case":true,"gtid":"s50","micros":51,"replaced":true,"polled":true,"read":"","resume":"","layout":52,
		"written":true,"dismissed":true,"passed":"","unread":"","caught_up":true,"followed":true}],
		"columns":[{"table":"s53","from":"s54","to":"s55"}],"vacated":[{"Schema":"s56","Name":"s57"}]},
		"retentions":[{"table":"s58","millis":59}],
		"rules":[{"table":"s60","settings":61}],"periods":[{"rules":[62],"end":{"position":"",
		"begun":[{"gtid":"s63","rows":64,"commit_micros":65}],"passed":66,"at":67}}]}`)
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
