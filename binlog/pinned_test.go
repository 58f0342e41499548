package binlog

import (
	"encoding/json"
	"testing"

	"outbox-relay/binlog/gtid"
	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/mysql/servercheck"
	"outbox-relay/internal/testkit/pinned"
)

func TestPinnedServerFacts(t *testing.T) {
	t.Parallel()
	pinned.JSON(t, pinned.Filled[serverFacts](), `
		{"errant":"","filtered":{"s1":""},"rules":{"s2":[{"channels":[{"s3":"s4"}],"binlog_do_db":"s5",
		"binlog_ignore_db":"s6","variables":{"s7":"s8"}}]},"forgotten":"","rowless":"","deleted":"",
		"node":{"server_id":9,"name":"s10"},"timed":{"position":"","server":"s11","micros":12,"file":"s13",
		"ended":14},"replicated":{"gtid":"s15","micros":16}}`)
	pinned.JSON(t, []any{serverFacts{}, galeraNode{}, positionTime{}, replicatedTime{}}, `
		[{},{"server_id":0,"name":""},{"position":null,"server":"","micros":0},{"gtid":"","micros":0}]`)

	// A null entry means that the server still has its filter.
	pinned.JSON(t, serverFacts{
		Filtered: map[string]*gtid.Set{"a": nil}, Rules: map[string][]servercheck.Rules{"a": {{}}},
	}, `{"filtered":{"a":null},"rules":{"a":[{"variables":null}]}}`)
}

func TestPinnedTableName(t *testing.T) {
	t.Parallel()
	pinned.JSON(t, pinned.Filled[catalog.TableName](), `{"Schema":"s1","Name":"s2"}`)
}

// The rule history stores the layout of a renamed table, and a later process reads the table again with it.
func TestPinnedColumnsForCatchUp(t *testing.T) {
	t.Parallel()
	const before = `[{"schema":"shop","table":"a","versions":[{"columns":[{"name":"id","type":3}]}]}]`
	layout := json.RawMessage(`[{"name":"id","type":8,"primary_key":true}]`)
	after := ColumnsForCatchUp(json.RawMessage(before), new(gtid.Set), catalog.TableName{
		Schema: "shop", Name: "b",
	}, layout)
	pinned.JSON(t, after, `
		[{"schema":"shop","table":"a","versions":[{"columns":[{"name":"id","type":3}]}]},{"schema":"shop",
		"table":"b","versions":[{"columns":[{"name":"id","type":8,"primary_key":true}]}]}]`)
}

// A new release must replace the binlog dump of the old one, so both need the same replica identity.
func TestPinnedReplicaIdentity(t *testing.T) {
	t.Parallel()
	if got, want := ReplicaUUID("orders").String(), "7a381d97-e7ce-5b8a-8d35-de9d5b3661c8"; got != want {
		t.Errorf("the replica UUID is %v, want %v", got, want)
	}
	for name, want := range map[string]uint32{"orders": 2992543468, "orders+mark": 3683908128, "b": 3876335077} {
		if got := serverID(name); got != want {
			t.Errorf("the server id of %s is %d, want %d", name, got, want)
		}
	}
}
