// Package pinned helps tests to fix the JSON that a release stores or hashes.
//
// Such a test compares the JSON of a [Filled] value with a literal. It fails when a field is added, removed, moved or
// stored under another name, and when a new Go encodes the value differently. Do not just update the literal: earlier
// releases have stored the old form, and the previous release shares a checkpoint with this one during an upgrade.
package pinned

import (
	"bytes"
	"encoding/json"
	"reflect"
	"strconv"
	"testing"
	"time"
)

// Filled returns a T in which every exported field is set, so that omitempty hides none of them. The values are
// numbered in the order of the fields, and do not depend on their Go names. A slice or a map gets one element.
// Interfaces, functions, channels and unexported fields stay zero, and so does a type where it contains itself.
func Filled[T any]() T {
	var value T
	f := filler{open: map[reflect.Type]bool{}}
	f.fill(reflect.ValueOf(&value).Elem())
	return value
}

type filler struct {
	count int64                 // the values that have been set so far
	open  map[reflect.Type]bool // the types that enclose the current value
}

func (f *filler) next() int64 {
	f.count++
	return f.count
}

func (f *filler) fill(v reflect.Value) {
	if f.open[v.Type()] {
		return
	}
	f.open[v.Type()] = true
	defer delete(f.open, v.Type())

	switch kind := v.Kind(); {
	case v.Type() == reflect.TypeFor[time.Time]():
		v.Set(reflect.ValueOf(time.Unix(f.next(), 0).UTC()))
	case v.Type() == reflect.TypeFor[json.RawMessage]():
		v.SetBytes(strconv.AppendInt(nil, f.next(), 10))
	case kind == reflect.String:
		v.SetString("s" + strconv.FormatInt(f.next(), 10))
	case kind == reflect.Bool:
		v.SetBool(true)
	case v.CanInt(), v.CanUint(), v.CanFloat():
		v.Set(reflect.ValueOf(f.next()).Convert(v.Type()))
	case kind == reflect.Pointer:
		v.Set(f.newValue(v.Type().Elem()).Addr())
	case kind == reflect.Slice:
		v.Set(reflect.Append(v, f.newValue(v.Type().Elem())))
	case kind == reflect.Map:
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(f.newValue(v.Type().Key()), f.newValue(v.Type().Elem()))
	case kind == reflect.Array:
		for i := range v.Len() {
			f.fill(v.Index(i))
		}
	case kind == reflect.Struct:
		for i := range v.NumField() {
			// The exported fields of an embedded struct can be set even if its type is unexported.
			if field := v.Field(i); field.CanSet() || v.Type().Field(i).Anonymous && field.Kind() == reflect.Struct {
				f.fill(field)
			}
		}
	}
}

func (f *filler) newValue(t reflect.Type) reflect.Value {
	v := reflect.New(t).Elem()
	f.fill(v)
	return v
}

// JSON fails the test unless value encodes as want. White space between the tokens of want is ignored, so a long
// literal can be wrapped.
func JSON(t testing.TB, value any, want string) {
	t.Helper()
	got, err := json.Marshal(value)
	if err != nil {
		t.Fatal(err)
	}

	var compact bytes.Buffer
	if err := json.Compact(&compact, []byte(want)); err != nil || !bytes.Equal(got, compact.Bytes()) {
		t.Errorf("the stored form of %T has changed\n got: %s\nwant: %s", value, got, want)
	}
}
