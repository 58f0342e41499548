// Package languages tests the Java, Python and Node examples on real servers. Run it with "make examples", which builds
// them first.
package languages
