//go:build failpoints

package main

import "outbox-relay/internal/app/failpoints"

// The tag is on this file alone, so that a build with it compiles no other package again.
func init() { failpoints.Install() }
