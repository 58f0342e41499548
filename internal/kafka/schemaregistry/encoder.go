// Package schemaregistry frames record values in Confluent's wire format: a zero byte, the schema's id in four bytes,
// and the data. It reads schemas from a registry and never registers one. Its errors name members of a payload but
// contain none of its values.
package schemaregistry

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"outbox-relay/internal/mysql/jsonpath"
	"outbox-relay/internal/support/backoff"
	"outbox-relay/router"
)

// Format says what a value is and what it becomes.
type Format string

// The formats, named as in the configuration.
const (
	Avro       Format = "avro"        // JSON, converted to Avro
	JSONSchema Format = "json-schema" // JSON, validated
	AvroBinary Format = "avro-binary" // Avro, validated
	Protobuf   Format = "protobuf"    // Protobuf, checked to be well-formed
)

var schemaTypes = map[Format]string{Avro: "AVRO", JSONSchema: "JSON", AvroBinary: "AVRO", Protobuf: "PROTOBUF"}

// Rule is the schema setting of one routing rule.
type Rule struct {
	Format  Format
	Version int    // 0 for the latest
	Message string // of Protobuf; empty for the first
}

const (
	refreshInterval = time.Minute            // of a latest version
	recheckPause    = 100 * time.Millisecond // between lookups for values that do not fit
	maxCached       = 4096
	maxKeptBuffer   = 1 << 20
)

// Encoder implements sink.Encoder. One goroutine at a time uses it.
type Encoder struct {
	client         *Client
	rules          []Rule
	now            func() time.Time
	refreshTimeout time.Duration // short, because publishing waits for a refresh

	cache          map[cacheKey]*Schema
	noRefreshUntil time.Time // set by a failed refresh, so that an outage does not delay each subject
	buf            []byte
	doc            jsonpath.Document // shared by the codecs, so that a cached schema holds no memory for parsing
}

type cacheKey struct {
	Rule
	subject string
}

// Schema is a compiled version of a subject.
type Schema struct {
	ID      uint32
	Version int
	// Messages are those at the top level of a Protobuf schema.
	Messages []string

	text      string
	codec     codec
	fetched   time.Time // or last tried
	confirmed time.Time // when a request that returned it began
}

// codec appends what follows the schema's id. An error means that the value does not fit.
type codec func(dst, value []byte) ([]byte, error)

// NewEncoder returns an encoder for the rules, which are indexed by router.Record.Rule. It does no I/O.
func NewEncoder(client *Client, rules []Rule) *Encoder {
	return &Encoder{
		client: client, rules: rules, now: time.Now, refreshTimeout: 2 * time.Second, cache: map[cacheKey]*Schema{},
	}
}

// Encode frames the value of a record that has a subject, and clears the subject.
func (e *Encoder) Encode(ctx context.Context, rec *router.Record) error {
	if rec.Subject == "" {
		return nil
	}
	key := cacheKey{e.rules[rec.Rule], rec.Subject}
	if s := e.cached(ctx, key); s != nil {
		// A value may not fit only because it is newer than the cached schema.
		if err := e.frame(s, rec); err == nil || key.Version > 0 || e.justConfirmed(s, rec) {
			return err
		}
		if err := backoff.Sleep(ctx, max(0, recheckPause-e.now().Sub(s.confirmed))); err != nil {
			return err
		}
	}
	s, err := e.load(ctx, key)
	if err != nil {
		return err
	}
	return e.frame(s, rec)
}

// justConfirmed reports whether s was the latest version a moment ago, when the row already existed. The margin is
// for servers that log whole seconds.
func (e *Encoder) justConfirmed(s *Schema, rec *router.Record) bool {
	return e.now().Sub(s.confirmed) < time.Second && s.confirmed.Sub(time.UnixMilli(rec.TimestampMillis)) > time.Second
}

// Load fetches and compiles the schema that a rule uses for a subject.
func (e *Encoder) Load(ctx context.Context, rule int, subject string) (*Schema, error) {
	return e.load(ctx, cacheKey{e.rules[rule], subject})
}

// cached returns the known schema or nil. It refreshes a latest version when that is due and possible.
func (e *Encoder) cached(ctx context.Context, key cacheKey) *Schema {
	s, now := e.cache[key], e.now()
	if s == nil || key.Version > 0 || now.Sub(s.fetched) < refreshInterval || now.Before(e.noRefreshUntil) {
		return s
	}
	ctx, cancel := context.WithTimeout(ctx, e.refreshTimeout)
	defer cancel()
	fresh, err := e.load(ctx, key)
	if err != nil && !errors.Is(err, errWriteRule) {
		// Other subjects get their turn first, in case only this one fails.
		s.fetched, e.noRefreshUntil = now, now.Add(refreshInterval/2)
		return s
	}
	return fresh
}

func (e *Encoder) load(ctx context.Context, key cacheKey) (*Schema, error) {
	began := e.now()
	v, err := e.client.version(ctx, key.subject, key.Version)
	if err != nil {
		return nil, err
	}
	s := &Schema{ID: v.ID, Version: v.Version, text: v.Schema, fetched: e.now(), confirmed: began}
	if key.Format == Protobuf {
		s.Messages = topLevelMessages(v.Schema)
	}
	if err = v.checkRules(); err != nil {
		delete(e.cache, key) // an older version must not publish what is now to be encrypted
	} else if old := e.cache[key]; old != nil && old.ID == s.ID && old.text == s.text {
		s.codec = old.codec
	} else {
		s.codec, err = e.compile(ctx, key, v)
	}
	if err != nil {
		return nil, fmt.Errorf("subject %q, version %d cannot be used with format %s: %w",
			key.subject, v.Version, key.Format, err)
	}
	if len(e.cache) >= maxCached {
		clear(e.cache)
	}
	e.cache[key] = s
	return s, nil
}

func (e *Encoder) compile(ctx context.Context, rule cacheKey, v *version) (codec, error) {
	if v.Type != "" && v.Type != schemaTypes[rule.Format] {
		return nil, fmt.Errorf("its type is %.20q", v.Type)
	}
	if rule.Format == Protobuf {
		return protobufCodec(v.Schema, rule.Message)
	}
	dependencies, err := e.client.dependencies(ctx, rule.subject, v)
	if err != nil {
		return nil, err
	}
	if rule.Format == JSONSchema {
		return jsonSchemaCodec(v.Schema, dependencies, &e.doc)
	}
	schema, err := parseAvro(v.Schema, dependencies)
	if err != nil {
		return nil, err
	}
	root, err := namedTypes{}.compile(schema.Root(), "")
	switch {
	case err != nil:
		return nil, err
	case rule.Format == AvroBinary:
		return avroBinaryCodec(schema), nil
	}
	return avroCodec(root, &e.doc), nil
}

func (e *Encoder) frame(s *Schema, rec *router.Record) error {
	out, err := s.codec(binary.BigEndian.AppendUint32(append(e.buf[:0], 0), s.ID), rec.Value)
	if err != nil {
		return Mismatch(rec, fmt.Sprintf("the value does not fit version %d of subject %q", s.Version, rec.Subject), err)
	}
	if cap(out) <= maxKeptBuffer {
		e.buf = out
	}
	rec.Value, rec.Subject = out, ""
	return nil
}

// Mismatch returns the error of a record whose value cannot be framed. cause may be nil.
func Mismatch(rec *router.Record, detail string, cause error) *router.Poison {
	position := rec.Position
	for _, h := range rec.Headers {
		if h.Key == router.PositionHeader && rec.Position == nil {
			position = h.Value
		}
	}
	return &router.Poison{
		Reason: router.ReasonSchemaMismatch, Detail: detail, Err: cause, Table: rec.Table, Rule: int(rec.Rule),
		Field: "schema", ID: string(rec.ID), Position: string(position), Topic: rec.Topic, Subject: rec.Subject,
	}
}
