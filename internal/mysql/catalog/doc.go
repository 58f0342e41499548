// Package catalog names tables, and asks a server for their columns and indexes.
package catalog
