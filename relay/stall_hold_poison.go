package relay

import (
	"encoding/json"
	"errors"

	"outbox-relay/router"
)

// spooledPoison is a Poison in the spool. Only what the router or the encoder found gets there, or a sink's check that holds
// for every topic, which the sink makes again.
type spooledPoison struct {
	Routed   router.Poison
	Cause    string // of Routed
	ID       []byte // these three may be invalid UTF-8
	Position []byte
	Topic    []byte
	Size     int64
}

func marshalPoison(err error) []byte {
	own, isOwn := errors.AsType[*Poison](err)
	routed, ok := errors.AsType[*router.Poison](err)
	if !isOwn || !ok {
		return nil
	}
	r := spooledPoison{*routed, "", []byte(routed.ID), []byte(routed.Position), []byte(routed.Topic), own.Size}
	r.Routed.Err = nil
	if routed.Err != nil {
		r.Cause = routed.Err.Error()
	}
	b, _ := json.Marshal(r)
	return b
}

func unmarshalPoison(b []byte) *Poison {
	var r spooledPoison
	_ = json.Unmarshal(b, &r) // the spool has checked the bytes
	r.Routed.ID = string(r.ID)
	r.Routed.Position = string(r.Position)
	r.Routed.Topic = string(r.Topic)
	if r.Cause != "" {
		r.Routed.Err = errors.New(r.Cause)
	}
	poison := poisonFromRouter(&r.Routed)
	poison.Size = r.Size
	return poison
}
