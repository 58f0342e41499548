package mysqlsession

import (
	"crypto/sha256"
	"fmt"
	"strings"

	"outbox-relay/internal/support/stable"
)

// AnnounceTablesSQL returns the query with which a relay's leader shows its tables to instances that cannot read its
// checkpoint. It takes a user-level lock for each, and then one which says that the list is complete. The result is 1
// on success.
func AnnounceTablesSQL(relay string, tables []string) string {
	locks := []string{"TRUE"}
	for _, table := range tables {
		locks = append(locks, "GET_LOCK("+tableLock(relay, table)+", 0)")
	}
	return "SELECT IF(" + strings.Join(locks, " AND ") + ", GET_LOCK(" + tableLock(relay, "") + ", 0), 0)"
}

// OtherTablesSQL returns a query whose result is 1 if the relay has a leader that has announced none of the tables.
func OtherTablesSQL(relay string, tables []string) string {
	announced := "IS_FREE_LOCK(" + tableLock(relay, "") + ") = 0"
	terms := []string{announced}
	for _, table := range tables {
		terms = append(terms, "IS_FREE_LOCK("+tableLock(relay, table)+")")
	}
	return "SELECT " + strings.Join(terms, " AND ") + " AND " + announced // the leader may have left meanwhile
}

// tableLock returns a quoted lock name within MySQL's limit of 64 characters.
func tableLock(relay, table string) string {
	sum := sha256.Sum256([]byte(relay + "\x00" + strings.Map(stable.ToLower, table)))
	return fmt.Sprintf("'outbox-rules/%x'", sum[:16])
}
