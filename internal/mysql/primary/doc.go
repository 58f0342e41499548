// Package primary finds the server that the application writes to, and holds the session that writes there.
package primary
