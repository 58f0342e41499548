package systemd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
)

// reloadSocket is empty unless the unit has a RuntimeDirectory.
func reloadSocket(pid string) string {
	dir, _, _ := strings.Cut(os.Getenv("RUNTIME_DIRECTORY"), ":")
	if dir == "" {
		return ""
	}
	return filepath.Join(dir, "reload."+pid)
}

// ServeReloads calls reload for each RequestReload and returns its result to the caller, which a signal cannot do. It
// blocks until ctx ends. Without a RuntimeDirectory it returns at once.
func ServeReloads(ctx context.Context, reload func(context.Context) error) error {
	path := reloadSocket(fmt.Sprint(os.Getpid()))
	if path == "" {
		return nil
	}
	listener, err := net.Listen("unix", path)
	if err != nil {
		return err
	}
	defer listener.Close()
	defer context.AfterFunc(ctx, func() { listener.Close() })()
	for {
		conn, err := listener.Accept()
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return err
		}
		refusal := ""
		if err := reload(ctx); err != nil {
			refusal = err.Error()
		}
		_ = json.NewEncoder(conn).Encode(refusal) // the caller is gone
		conn.Close()
	}
}

// RequestReload reloads the unit's main process and waits for the result. It works only in ExecReload.
func RequestReload() error {
	path := reloadSocket(os.Getenv("MAINPID"))
	if path == "" {
		return errors.New("this command works only in a systemd unit with a RuntimeDirectory; " +
			"run systemctl reload outbox-relay")
	}
	conn, err := net.Dial("unix", path)
	if err != nil {
		return fmt.Errorf("cannot reach the relay: %w", err)
	}
	defer conn.Close()
	var refusal string
	if err := json.NewDecoder(conn).Decode(&refusal); err != nil {
		return fmt.Errorf("the relay exited during the reload: %w", err)
	}
	if refusal != "" {
		return errors.New("the reload failed, so the previous configuration is still running: " + refusal)
	}
	return nil
}
