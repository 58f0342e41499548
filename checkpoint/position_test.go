package checkpoint_test

import (
	"encoding/json"
	"testing"

	"outbox-relay/binlog/gtid"
	"outbox-relay/checkpoint"
)

func TestOtherPositionsAreStoredAsCursors(t *testing.T) {
	t.Parallel()
	const uuid = "0a000000-0000-0000-0000-000000000001"
	for position, kind := range map[string]string{
		"0-1-42,0-1-44..50,7-2-9": "mariadb-gtid",
		"binlog.000003:120+,binlog.000003:400..binlog.1000000:4,server=" + uuid + " file=3 created=9": "file-offset",
	} {
		set, err := gtid.ParseSet(position)
		if err != nil {
			t.Fatal(err)
		}
		data, err := checkpoint.Marshal(&checkpoint.Checkpoint{Name: "r", GTIDSet: set})
		if err != nil {
			t.Fatal(err)
		}
		var stored struct {
			Version    int
			Checkpoint struct {
				Set    string `json:"gtid_set"`
				Cursor struct{ Kind, Position string }
			}
		}
		err = json.Unmarshal(data, &stored)
		if c := stored.Checkpoint; err != nil || stored.Version != 8 || c.Set != "" ||
			c.Cursor.Kind != kind || c.Cursor.Position != position {
			t.Errorf("%v: %s", err, data)
		}
		c, err := checkpoint.Unmarshal(data, "r")
		if err != nil || !c.GTIDSet.Equal(set) || c.GTIDSet.Origin() != set.Origin() {
			t.Errorf("%s is read as %+v, %v", position, c, err)
		}
	}
}
