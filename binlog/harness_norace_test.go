//go:build !race

package binlog_test

// cutStep is the distance between the bytes at which a test cuts a stream.
const cutStep = 1
