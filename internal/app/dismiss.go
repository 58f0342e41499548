package app

import (
	"context"
	"fmt"

	"outbox-relay/config"
)

// DismissStopped removes a possible loss from the checkpoint of a relay that is not running.
func DismissStopped(ctx context.Context, cfg *config.Config, id string) error {
	editor, err := OpenEditor(ctx, cfg, false)
	if err != nil {
		return fmt.Errorf("nothing was dismissed: no relay responds at http.address, and %w", err)
	}
	defer editor.Close()
	c, err := editor.Load(ctx)
	if err != nil {
		return err
	}
	if !c.Losses.Has(id) {
		return fmt.Errorf("nothing was dismissed: no possible loss has the id %q; see outbox-relay checkpoint show", id)
	}
	c.Losses = c.Losses.Without(id)
	c.FencingToken++ // an instance that was frozen during a save must not undo this
	return editor.Save(ctx, c)
}
