// Package app assembles, runs and reloads a relay for each source, and responds to probes. Read it in this order:
//
//   - RelayOptions (wire*.go) turns the configuration of one source into the options of a relay.Relay.
//   - Runner (runner*.go) runs that relay. A relay's rules never change, so new rules need a new relay.
//   - Reloader (reload*.go) checks a new configuration, and tells the runners to replace their relays.
//
// The commands use the subpackages too. Each subpackage imports only those before it in this list: authtoken, setup,
// inspect, start, check, edit and operate.
package app
