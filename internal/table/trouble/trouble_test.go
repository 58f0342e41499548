package trouble

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"outbox-relay/internal/mysql/catalog"
	"outbox-relay/internal/problem"
)

var tenant = catalog.TableName{Schema: "tenant_1", Name: "outbox"}

func TestAMigrationIsAProblemOnlyIfItLasts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var tables Tables
		if tables.Failed(tenant, catalog.ErrAltered) || tables.Problems("cannot poll", "") != nil || !tables.Has(tenant) {
			t.Error("the first attempt is a problem, or is forgotten")
		}
		time.Sleep(patience)
		if !tables.Failed(tenant, catalog.ErrAltered) || tables.Failed(tenant, catalog.ErrAltered) {
			t.Error("the table does not become a problem exactly once")
		}
		if !tables.Recovered(tenant) || tables.Has(tenant) {
			t.Error("the table has not recovered")
		}
	})
}

func TestATableIsListedOnceWithAllThatFollows(t *testing.T) {
	var marking, retention Tables
	marking.Failed(tenant, errors.New("no column"))
	retention.Failed(tenant, errors.New("no column"))
	list := problem.List("r", slices.Concat(marking.Problems("cannot mark", "a"), retention.Problems("cannot clean", "b")))
	if len(list) != 1 || !slices.Equal(list[0].Effects, []string{"a", "b"}) {
		t.Errorf("got %+v", list)
	}
}

func TestManyTablesMakeAShortList(t *testing.T) {
	var tables Tables
	for i := range 300 {
		tables.Failed(catalog.TableName{Schema: fmt.Sprint(i), Name: "outbox"}, errors.New("no column"))
	}
	list := tables.Problems("cannot poll", "")
	if len(list) != maxListed || list[maxListed-1].Effects[1] != "the relay cannot poll 290 other tables too" {
		t.Errorf("got %+v", list)
	}
}

func TestABrokenConnectionIsNoErrorOfATable(t *testing.T) {
	for _, err := range []error{nil, context.Canceled, fmt.Errorf("reading: %w", io.EOF)} {
		if OfTable(err) {
			t.Errorf("%v counts as a table's error", err)
		}
	}
}
