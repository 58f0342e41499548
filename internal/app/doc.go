// Package app is the running process. It wires a relay for each source, runs and reloads them, and responds to probes.
// Start reading at RelayOptions.
//
// The packages below it serve the commands too. Each imports only those before it: setup, history, start, check, edit
// and operate.
package app
