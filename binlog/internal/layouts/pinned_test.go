package layouts

import (
	"testing"

	"outbox-relay/internal/mysql/ddl"
	"outbox-relay/internal/testkit/pinned"
)

func TestPinnedColumns(t *testing.T) {
	t.Parallel()
	pinned.JSON(t, pinned.Filled[compactColumns](), `
		{"since":"s1","layouts":[{"columns":[{"name":"s2","type":3,"meta":4,"nullable":true,"unsigned":true,
		"collation":5,"members":["s6"],"primary_key":true,"invisible":true,"known":"s7","unplaced":true,"role":"s8",
		"hidden":true,"charset_only":true,"table_collation":9,"hashes":10}],"tables":["s11"]}],
		"tables":[{"schema":"s12","table":"s13","versions":[{"since":"s14","columns":[{"name":"s15","type":16,
		"meta":17,"nullable":true,"unsigned":true,"collation":18,"members":["s19"],"primary_key":true,
		"invisible":true,"known":"s20","unplaced":true,"role":"s21","hidden":true,"charset_only":true,
		"table_collation":22,"hashes":23}],"derived":[{"name":"s24","type":25,"meta":26,"nullable":true,
		"unsigned":true,"collation":27,"members":["s28"],"primary_key":true,"invisible":true,"known":"s29",
		"unplaced":true,"role":"s30","hidden":true,"charset_only":true,"table_collation":31,"hashes":32}]}]}]}`)
	pinned.JSON(t, []any{compactColumns{}, storedLayout{}, storedTable{}, storedVersion{}, ddl.Column{}}, `
		[{},{"columns":null,"tables":null},{"schema":"","table":"","versions":null},{},{"name":"","type":0}]`)
}

func TestPinnedColumnConstants(t *testing.T) {
	t.Parallel()
	pinned.JSON(t, []ddl.Certainty{ddl.Exact, ddl.TypeOnly, ddl.NameOnly}, `["","type","name"]`)
	pinned.JSON(t, []ddl.Role{ddl.UUID, ddl.INET4, ddl.INET6, ddl.RowEnd}, `["uuid","inet4","inet6","row_end"]`)
}
