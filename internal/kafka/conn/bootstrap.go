package conn

import (
	"context"
	"time"
)

// DialFirst returns a link to the first address of o.Bootstrap that responds and passes check, which may be nil. If no
// address does, it returns a nil link and the error of each address. ctx and read are as for Dial.
func DialFirst(ctx context.Context, o *Options, read time.Duration, check func(*Link) error) (*Link, []error) {
	var failures []error
	for _, addr := range ResponsiveFirst(o.Bootstrap) {
		link, err := Dial(ctx, o, addr, read, nil)
		if err != nil {
			failures = append(failures, err)
			continue
		}

		if check != nil {
			err = check(link)
		}
		if err == nil {
			return link, nil
		}
		failures = append(failures, o.Explain(link, addr, err))
		link.Close()
	}
	return nil, failures
}
