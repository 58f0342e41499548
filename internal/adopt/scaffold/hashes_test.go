package scaffold

import (
	"testing"

	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/testkit/pinned"
)

// A relay without a configuration file finds its checkpoint by this name. U+20C1 is newer than Unicode 15.
func TestHashInARelayNameIsPinned(t *testing.T) {
	t.Parallel()
	tables := []catalog.TableName{{Schema: "shop", Name: "outbox"}, {Schema: "订单", Name: "in \u20C1"}}
	pinned.JSON(t, Name(tables), `"shop-outbox-465273f9"`)
}
