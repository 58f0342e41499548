package check

import (
	"os"
	"path/filepath"
	"testing"

	"outbox-relay/config"
	"outbox-relay/relay/preflight"
)

func TestCheckMentionsLZ4UnlessTheUserHasChosenACodec(t *testing.T) {
	const one = "source: {address: db, user: u}\ntables: [{table: a.o}]\n"
	const two = "source: {user: u}\nsources: [{name: a, address: a}, {name: b, address: b}]\ntables: [{table: a.o}]\n"
	for name, c := range map[string]struct {
		file      string
		sets, env []string
		want      int
	}{
		"no key":          {file: one + "kafka: {brokers: k:1}", want: 1},
		"none":            {file: one + "kafka: {brokers: k:1, compression: none}"},
		"lz4":             {file: one + "kafka:\n  brokers: k:1\n  compression: lz4"},
		"a flag":          {file: one + "kafka: {brokers: k:1}", sets: []string{"kafka.compression=gzip"}},
		"the environment": {file: one + "kafka: {brokers: k:1}", env: []string{"OUTBOX_RELAY__KAFKA__COMPRESSION=none"}},
		"no file": {
			sets: []string{"source.address=db", "source.user=u", "tables.0.table=a.o", "kafka.brokers=k:1"}, want: 1,
		},
		"sources without the key": {file: two + "kafka: {brokers: k:1}", want: 1},
		"sources with the key":    {file: two + "kafka: {brokers: k:1, compression: none}"},
	} {
		t.Run(name, func(t *testing.T) {
			o := config.Options{Search: []string{}, Sets: c.sets, Env: c.env}
			if c.file != "" {
				o.File = filepath.Join(t.TempDir(), "c.yaml")
				if err := os.WriteFile(o.File, []byte(c.file), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			cfg, err := config.Load(o)
			if err != nil {
				t.Fatal(err)
			}

			items := checkCompression(cfg.Each()[0])
			if len(items) != c.want || c.want > 0 && (items[0].State != preflight.OK || len(items[0].Steps) == 0) {
				t.Errorf("got %+v", items)
			}
		})
	}
}
