package main

import (
	"context"
	_ "embed"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"outbox-relay/internal/testkit/sandbox"
)

// profiledMain takes the place of the relay's main.go in a build for -cpuprofile.
//
//go:embed testdata/profiled_main.go.txt
var profiledMain []byte

// profileVariable names the file that a relay built with profiledMain writes its profile to.
const profileVariable = "OUTBOX_RELAY_BENCH_CPUPROFILE"

// buildRelay builds the relay and returns its path. It ignores E2E_RELAY, because results are labeled with the working
// tree's version. If profiled is set, only the main file is replaced, so that the figures are those of the product.
func buildRelay(ctx context.Context, dir string, profiled bool) (string, error) {
	const relay = "outbox-relay/cmd/outbox-relay"
	program := filepath.Join(dir, "outbox-relay")
	if !profiled {
		return program, sandbox.GoBuild(ctx, program, relay)
	}
	folder, err := exec.CommandContext(ctx, "go", "list", "-f", "{{.Dir}}", relay).Output()
	if err != nil {
		return "", fmt.Errorf("finding the relay's main package (run bench inside the module): %w", err)
	}
	overlay, err := writeOverlay(dir, filepath.Join(strings.TrimSpace(string(folder)), "main.go"))
	if err != nil {
		return "", err
	}
	return program, sandbox.GoBuild(ctx, program, relay, "-overlay", overlay)
}

func writeOverlay(dir, mainFile string) (string, error) {
	replacement := filepath.Join(dir, "profiled_main.go")
	if err := os.WriteFile(replacement, profiledMain, 0o644); err != nil {
		return "", err
	}
	text, err := json.Marshal(map[string]map[string]string{"Replace": {mainFile: replacement}})
	if err != nil {
		return "", err
	}
	overlay := filepath.Join(dir, "overlay.json")
	return overlay, os.WriteFile(overlay, text, 0o644)
}
