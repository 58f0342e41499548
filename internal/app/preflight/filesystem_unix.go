//go:build unix && !linux

package preflight

// volatileFileSystem cannot detect memory file systems on this platform.
func volatileFileSystem(string) (string, bool) { return "", false }
