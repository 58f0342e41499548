package setup

import (
	"outbox-relay/checkpoint/filestore"
	"outbox-relay/relay"
)

// These are nil unless the build has the failpoints tag.
var (
	Points relay.Points
	layer  filestore.Layer
)
