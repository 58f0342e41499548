// Package wire turns the bytes of a replication stream into undecoded events. It verifies their checksums, streams
// those that are larger than its buffer, and inflates MySQL's zstd payloads and MariaDB's zlib events.
package wire
