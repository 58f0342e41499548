package setup

import (
	"outbox-relay/checkpoint/filestore"
	"outbox-relay/relay"
)

// These are nil unless package failpoints sets them.
var (
	Points relay.Points
	Layer  filestore.Layer
)
