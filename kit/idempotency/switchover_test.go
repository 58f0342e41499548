package idempotency_test

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"outbox-relay/internal/testkit/kittest"
	"outbox-relay/kit/idempotency"
)

func TestRequestsLeaveAReadOnlyConnection(t *testing.T) {
	t.Parallel()
	db := kittest.DB(t, idempotency.CreateTables)
	db.SetMaxOpenConns(1)
	kittest.Exec(t, db, "SET SESSION TRANSACTION READ ONLY")
	keys, err := idempotency.New(idempotency.Config{DB: db, Scope: anyone})
	kittest.Must(t, err)

	post := func() int {
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/", nil)
		r.Header.Set("Idempotency-Key", "1")
		keys.Wrap(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})).ServeHTTP(w, r)
		return w.Code
	}
	kittest.Equal(t, post(), http.StatusInternalServerError)

	var status int
	kittest.Await(t, false, func() bool { // the key is in progress until MySQL has noticed the closed connection
		status = post()
		return status == http.StatusConflict
	})
	kittest.Equal(t, status, http.StatusOK)
}
