package hold

import (
	"encoding/json"
	"errors"

	"outbox-relay/internal/poison"
	"outbox-relay/router"
)

// A poison row of a stalled topic waits in the spool with the topic's other rows, so that its key stays in order. The
// poison policy applies only when the row leaves the spool. The spool stores bytes, so this file converts the row's
// Poison (the error that explains why the row cannot be published) to JSON and back. Sink calls both functions.

// spooledPoison is the JSON form of a Poison that was caused by a router.Poison, which is the error of the router and
// of the schema encoder.
type spooledPoison struct {
	Routed router.Poison // without its Err, which JSON cannot represent
	Cause  string        // the text of Routed.Err

	// These fields repeat strings of Routed as bytes. The strings may be invalid UTF-8, which JSON would alter.
	ID       []byte
	Position []byte
	Topic    []byte

	Size int64 // Poison.Size
}

// marshalPoison returns the spool's form of the *Poison in err. It takes an error because the Holder also calls
// it, for the poison records that it takes back from the sink.
//
// If no router.Poison caused the Poison, the result is nil, and the record is spooled as if it were valid. That is
// safe: such a Poison comes from a check that the sink applies to every topic, so the sink rejects the record again
// when the record is released.
func marshalPoison(err error) []byte {
	bad, isPoison := errors.AsType[*poison.Poison](err)
	routed, hasRouterCause := errors.AsType[*router.Poison](err)
	if !isPoison || !hasRouterCause {
		return nil
	}

	r := spooledPoison{
		Routed: *routed, Size: bad.Size,
		ID: []byte(routed.ID), Position: []byte(routed.Position), Topic: []byte(routed.Topic),
	}
	r.Routed.Err = nil
	if routed.Err != nil {
		r.Cause = routed.Err.Error()
	}

	b, _ := json.Marshal(r)
	return b
}

// unmarshalPoison decodes a result of marshalPoison.
func unmarshalPoison(b []byte) *poison.Poison {
	var r spooledPoison
	_ = json.Unmarshal(b, &r) // cannot fail, because the spool has checked that the bytes are intact

	r.Routed.ID = string(r.ID)
	r.Routed.Position = string(r.Position)
	r.Routed.Topic = string(r.Topic)
	if r.Cause != "" {
		r.Routed.Err = errors.New(r.Cause)
	}

	bad := poison.FromRouter(&r.Routed)
	bad.Size = r.Size
	return bad
}
