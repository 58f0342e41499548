package setup

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"outbox-relay/config"
)

func TestTheRegistryTakesBearerTokens(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		switch given := r.Header.Get("Authorization"); {
		case r.URL.Path == "/token":
			fmt.Fprint(w, `{"access_token": "good"}`)
		case given == "Bearer good":
			fmt.Fprint(w, `["AVRO"]`)
		default:
			w.WriteHeader(http.StatusUnauthorized)
			fmt.Fprintf(w, `{"message": %q}`, given)
		}
	}))
	defer server.Close()
	for settings, accepted := range map[string]bool{
		"auth=bearer password=good":                                         true,
		"auth=bearer password_command=echo,good":                            true,
		"auth=bearer user=id password=x token_url=" + server.URL + "/token": true,
		"auth=bearer password=hunter2":                                      false,
	} {
		sets := []string{
			"source.address=db:3306", "source.user=u", "kafka.brokers=k:9092", "tables.0.table=a.b",
			"schema_registry.url=" + server.URL,
		}
		for set := range strings.FieldsSeq(settings) {
			sets = append(sets, "schema_registry."+set)
		}
		cfg, err := config.Load(config.Options{Search: []string{}, Sets: sets})
		if err != nil {
			t.Fatal(err)
		}
		err = RegistryClient(cfg).Ping(t.Context())
		if (err == nil) != accepted || strings.Contains(fmt.Sprint(err), "hunter2") {
			t.Errorf("%s: %v", settings, err)
		}
	}
}

func TestTheRegistryGetsConfluentCloudsClusterAndIdentityPool(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Target-Sr-Cluster") != "lsrc-1" || r.Header.Get("Confluent-Identity-Pool-Id") != "pool-2" {
			w.WriteHeader(http.StatusUnauthorized)
		}
		fmt.Fprint(w, `["AVRO"]`)
	}))
	defer server.Close()

	path := filepath.Join(t.TempDir(), "relay.yaml")
	err := os.WriteFile(path, fmt.Appendf(nil, `
source: {address: "db:3306", user: u}
kafka: {brokers: "k:9092"}
tables: [{table: a.b}]
schema_registry: {url: %q, auth: bearer, password: t, extensions: {logicalCluster: lsrc-1, identityPoolId: pool-2}}
`, server.URL), 0o600)
	if err != nil {
		t.Fatal(err)
	}
	cfg, err := config.Load(config.Options{File: path})
	if err != nil {
		t.Fatal(err)
	}
	if err := RegistryClient(cfg).Ping(t.Context()); err != nil {
		t.Error(err)
	}
}
