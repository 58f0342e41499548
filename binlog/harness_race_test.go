//go:build race

package binlog_test

// cutStep is larger under the race detector, which is slow. "make test" tries every byte.
const cutStep = 11
