package operate

import (
	"errors"
	"testing"

	"outbox-relay/config"
)

func TestCheckUsesTheManualsTermForTheExistingPublisher(t *testing.T) {
	t.Parallel()
	items := OldSender{}.items(t.Context(), &config.Config{}, nil, errors.New("no records"))
	if len(items) != 1 || items[0].Area != "existing publisher" {
		t.Errorf("got %+v", items)
	}
}
