package authtoken

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"outbox-relay/config"
)

func TestOAuthTokensAreSharedRenewedAndOutliveAnOutage(t *testing.T) {
	t.Parallel()
	var issued, status, elapsed atomic.Int64
	endpoint := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		got := fmt.Sprintln(r.URL, r.FormValue("grant_type"), r.FormValue("scope"), r.FormValue("audience"))
		if got != "/ client_credentials a b kafka\n" {
			t.Errorf("the request is %s", got)
		}
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("Location", "/elsewhere")
		if w.WriteHeader(int(status.Load())); status.Load() != http.StatusOK {
			fmt.Fprint(w, `{"error": "no", "error_description": "not with hunter2"}`)
			return
		}
		fmt.Fprintf(w, `{"access_token": "token%d", "expires_in": 36000}`, issued.Add(1))
	}))
	defer endpoint.Close()
	o := NewOAuth(config.SASL{User: "id", Password: config.Secret{Value: "hunter2"}, OAuth: config.OAuth{
		TokenURL: endpoint.URL, Scopes: []string{"a", "b"}, TokenParameters: map[string]string{"audience": "kafka"},
	}})
	o.now, o.patience = func() time.Time { return time.Unix(0, elapsed.Load()) }, time.Hour
	for _, step := range []struct {
		hour, status int64
		refused      bool
		want         string
	}{
		{0, 200, false, "token1"}, {4, 200, false, "token1"}, {6, 200, false, "token2"},
		{6, 200, true, "token2"}, {7, 200, true, "token3"},
		{13, 503, false, "token3"}, {18, 503, false, "HTTP 503"}, {19, 307, false, "HTTP 307"}, {20, 200, false, "token4"},
	} {
		elapsed.Store(step.hour * int64(time.Hour))
		if status.Store(step.status); step.refused {
			o.Refused()
		}
		var connections sync.WaitGroup
		for range 8 {
			connections.Go(func() {
				if got := fmt.Sprint(o.Token(t.Context())); !strings.Contains(got, step.want) || strings.Contains(got, "hunter") {
					t.Errorf("%+v: got %s", step, got)
				}
			})
		}
		connections.Wait()
	}
}

func TestWrongScopeIsNotReportedAsWrongClient(t *testing.T) {
	t.Parallel()
	endpoint := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		reason := "invalid_client"
		if _, _, basic := r.BasicAuth(); basic {
			reason = "invalid_scope"
		}
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusBadRequest)
		fmt.Fprintf(w, `{"error": %q}`, reason)
	}))
	defer endpoint.Close()
	_, err := NewOAuth(config.SASL{User: "id", OAuth: config.OAuth{TokenURL: endpoint.URL}}).Token(t.Context())
	if got := fmt.Sprint(err); !strings.Contains(got, "invalid_scope") || !strings.Contains(got, "invalid_client") {
		t.Error(got)
	}
}
