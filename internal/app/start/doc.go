// Package start finds the position of a first start, and reviews each start for a lost checkpoint or a restored server.
package start
