// Package lease elects the active instance of a relay with a user-level lock on MySQL.
package lease
