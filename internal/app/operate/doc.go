// Package operate connects fix, init, watch and check --topics to the servers of a configuration.
package operate
