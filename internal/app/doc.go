// Package app assembles, runs and reloads a relay for each source, and responds to probes. Read it in this order:
//
//   - RelayOptions (options.go) turns the configuration of one source into the options of a relay.Relay. The engine's
//     collaborators are in source_*.go, target_*.go, watchers.go and probe*.go.
//   - Runner (runner*.go) runs that relay, and restarts it after a failure. A relay's rules never change, so new rules
//     need a new relay.
//   - Reloader (reload*.go) checks a new configuration, and tells the runners to replace their relays.
//
// The commands use the subpackages too. Each subpackage imports only those before it in this list: systemd, httpd,
// preflight, authtoken, setup, inspect, start, check, edit, operate and failpoints.
package app
