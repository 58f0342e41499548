// Package check compares a configuration with the servers and the stored checkpoint. The check command, a reload and a
// standby share it.
package check
