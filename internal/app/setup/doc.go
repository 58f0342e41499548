// Package setup turns a configuration into the options of each component: logins, rules, stores, cleanup and the
// privileges that they need.
package setup
