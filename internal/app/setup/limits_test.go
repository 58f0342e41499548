package setup

import (
	"os"
	"path/filepath"
	"testing"

	"outbox-relay/config"
)

func TestTheSpoolDirectoryIsNeverCalledDot(t *testing.T) {
	t.Parallel()
	working, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}

	for name, c := range map[string]struct{ spoolDir, checkpointPath, want string }{
		"no checkpoint file":       {want: working},
		"relative checkpoint file": {checkpointPath: "relay.checkpoint", want: working},
		"absolute checkpoint file": {checkpointPath: "/var/lib/relay/checkpoint", want: "/var/lib/relay"},
		"relative spool_dir":       {spoolDir: "spool", want: filepath.Join(working, "spool")},
		"absolute spool_dir":       {spoolDir: "/spool", checkpointPath: "/var/lib/relay/checkpoint", want: "/spool"},
	} {
		var cfg config.Config
		cfg.Limits.SpoolDir, cfg.Checkpoint.Path = c.spoolDir, c.checkpointPath
		if got := SpoolDir(&cfg); got != c.want {
			t.Errorf("%s: the spool directory is %q, want %q", name, got, c.want)
		}
	}
}
