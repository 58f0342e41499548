// Package produce encodes produce requests, sends them and reads the responses. It uses a connection that sarama has
// opened and authenticated. sarama's own Produce takes records as structs, encodes them into new memory for each
// request and copies that twice.
//
// An [Encoder] builds requests in buffers that it reuses. A [Pipe] sends requests and delivers their responses in the
// same order. Neither interprets records or acts on responses.
package produce
