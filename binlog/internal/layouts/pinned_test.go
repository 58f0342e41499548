package layouts

import (
	"testing"

	"outbox-relay/binlog/event"
	"outbox-relay/internal/mysql/ddl"
	"outbox-relay/internal/testkit/pinned"
)

func TestPinnedColumns(t *testing.T) {
	t.Parallel()
	pinned.JSON(t, pinned.Filled[compactColumns](), `
		{"since":"s1","layouts":[{"columns":[{"name":"s2","type":3,"meta":4,"nullable":true,"unsigned":true,
		"collation":5,"members":["s6"],"primary_key":true,"invisible":true,"known":"s7","unplaced":true,
		"display":{"width":8,"fixed":true,"decimals":9},"role":"s10",
		"hidden":true,"charset_only":true,"table_collation":11,"hashes":12}],"tables":["s13"]}],
		"tables":[{"schema":"s14","table":"s15","versions":[{"since":"s16","columns":[{"name":"s17","type":18,
		"meta":19,"nullable":true,"unsigned":true,"collation":20,"members":["s21"],"primary_key":true,
		"invisible":true,"known":"s22","unplaced":true,"display":{"width":23,"fixed":true,"decimals":24},
		"role":"s25","hidden":true,"charset_only":true,"table_collation":26,"hashes":27}],
		"derived":[{"name":"s28","type":29,"meta":30,"nullable":true,
		"unsigned":true,"collation":31,"members":["s32"],"primary_key":true,"invisible":true,"known":"s33",
		"unplaced":true,"display":{"width":34,"fixed":true,"decimals":35},
		"role":"s36","hidden":true,"charset_only":true,"table_collation":37,"hashes":38}]}]}]}`)
	pinned.JSON(t, []any{compactColumns{}, storedLayout{}, storedTable{}, storedVersion{}, ddl.Column{}}, `
		[{},{"columns":null,"tables":null},{"schema":"","table":"","versions":null},{},{"name":"","type":0}]`)
	pinned.JSON(t, ddl.Column{Display: new(event.Display)}, `{"name":"","type":0,"display":{}}`) // known to be unpadded
}

func TestPinnedColumnConstants(t *testing.T) {
	t.Parallel()
	pinned.JSON(t, []ddl.Certainty{ddl.Exact, ddl.TypeOnly, ddl.NameOnly}, `["","type","name"]`)
	pinned.JSON(t, []ddl.Role{ddl.UUID, ddl.INET4, ddl.INET6, ddl.RowEnd}, `["uuid","inet4","inet6","row_end"]`)
}
