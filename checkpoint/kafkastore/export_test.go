package kafkastore

import "context"

// EnsureTopic checks the topic and creates it if it is missing. It blocks for the network. Its error is a
// *checkpoint.Error or that of ctx.
func EnsureTopic(ctx context.Context, o Options) error {
	if err := o.complete(); err != nil {
		return err
	}
	c := newCluster(ctx, &o)
	defer c.disconnect()
	if _, err := c.ensure(ctx); err != nil {
		return failed(ctx, "opening checkpoint", &o, err)
	}
	return nil
}

var CreateCommand = createCommand
