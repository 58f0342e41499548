package event

import (
	"fmt"
	"strconv"

	"outbox-relay/binlog/value/scalar"
)

// ColumnType is the type of a column in a TABLE_MAP (MySQL source: enum_field_types).
type ColumnType uint8

// Column types that occur in row images, and historic ones (Old…) of tables made before MySQL 5.6.
const (
	ColumnOldDecimal   ColumnType = 0
	ColumnTiny         ColumnType = 1
	ColumnShort        ColumnType = 2
	ColumnLong         ColumnType = 3
	ColumnFloat        ColumnType = 4
	ColumnDouble       ColumnType = 5
	ColumnNull         ColumnType = 6
	ColumnOldTimestamp ColumnType = 7
	ColumnLongLong     ColumnType = 8
	ColumnInt24        ColumnType = 9
	ColumnDate         ColumnType = 10
	ColumnOldTime      ColumnType = 11
	ColumnOldDatetime  ColumnType = 12
	ColumnYear         ColumnType = 13
	ColumnVarchar      ColumnType = 15
	ColumnBit          ColumnType = 16
	ColumnTimestamp    ColumnType = 17
	ColumnDatetime     ColumnType = 18
	ColumnTime         ColumnType = 19
	ColumnTypedArray   ColumnType = 20
	ColumnVector       ColumnType = 242
	ColumnJSON         ColumnType = 245
	ColumnDecimal      ColumnType = 246
	ColumnEnum         ColumnType = 247
	ColumnSet          ColumnType = 248
	ColumnBlob         ColumnType = 252
	ColumnVarString    ColumnType = 253
	ColumnString       ColumnType = 254
	ColumnGeometry     ColumnType = 255
)

var columnTypeNames = map[ColumnType]string{
	ColumnOldDecimal: "old DECIMAL", ColumnTiny: "TINYINT", ColumnShort: "SMALLINT", ColumnLong: "INT",
	ColumnFloat: "FLOAT", ColumnDouble: "DOUBLE", ColumnNull: "NULL", ColumnOldTimestamp: "old TIMESTAMP",
	ColumnLongLong: "BIGINT", ColumnInt24: "MEDIUMINT", ColumnDate: "DATE", ColumnOldTime: "old TIME",
	ColumnOldDatetime: "old DATETIME", ColumnYear: "YEAR", ColumnVarchar: "VARCHAR", ColumnBit: "BIT",
	ColumnTimestamp: "TIMESTAMP", ColumnDatetime: "DATETIME", ColumnTime: "TIME", ColumnTypedArray: "typed array",
	ColumnVector: "VECTOR", ColumnJSON: "JSON", ColumnDecimal: "DECIMAL", ColumnEnum: "ENUM", ColumnSet: "SET",
	ColumnBlob: "BLOB or TEXT", ColumnVarString: "VARCHAR", ColumnString: "CHAR or BINARY", ColumnGeometry: "GEOMETRY",
}

// String returns the SQL name, or `type n` for an unknown type.
func (t ColumnType) String() string {
	if name, ok := columnTypeNames[t]; ok {
		return name
	}
	return "type " + strconv.Itoa(int(t))
}

// IsNumeric reports whether the table map has a sign bit for columns of the type. YEAR counts, as it does
// from MySQL 8.0.22 on.
func (t ColumnType) IsNumeric() bool {
	switch t {
	case ColumnTiny, ColumnShort, ColumnInt24, ColumnLong, ColumnLongLong, ColumnDecimal, ColumnFloat, ColumnDouble,
		ColumnYear, ColumnOldDecimal:
		return true
	}
	return false
}

// IsCharacter reports whether the table map has a collation for columns of the type among the character columns.
// VECTOR counts; ENUM and SET have a list of their own.
func (t ColumnType) IsCharacter() bool {
	switch t {
	case ColumnVarchar, ColumnVarString, ColumnString, ColumnBlob, ColumnVector:
		return true
	}
	return false
}

// Column describes one column of a table at the time of its TABLE_MAP.
type Column struct {
	Type ColumnType // distinguishes ENUM and SET from CHAR, unlike the type byte on the wire

	// Meta depends on the type, and is 0 for types not listed:
	//
	//	FLOAT, DOUBLE, ENUM, SET             size of a value in bytes
	//	VARCHAR, CHAR, BINARY                longest value in bytes
	//	BLOB, TEXT, JSON, GEOMETRY, VECTOR   size of the length prefix in bytes
	//	BIT                                  number of bits
	//	DECIMAL                              precision<<8 | scale
	//	TIMESTAMP, DATETIME, TIME            fractional digits
	Meta uint16

	// Compressed marks a COMPRESSED column of MariaDB. The binlog reader inflates its values and clears this.
	Compressed bool
	// MySQL57 marks a JSON column in a binlog of MySQL 5.7, which prints doubles differently.
	MySQL57 bool

	Nullable bool
	Unsigned bool // false for columns that are not numeric, and where Table.HasSigns is false

	// Collation is the collation id of a character, ENUM or SET column; 63 is binary. It is 0 if the TABLE_MAP has none:
	// for all other types, and for ENUM and SET without full metadata.
	Collation uint16

	// Display is in no TABLE_MAP. It comes from the column's definition.
	Display Display

	// The rest is known only with binlog_row_metadata=FULL (Table.HasNames).
	Name       string
	Members    []string // of ENUM and SET, in the charset of the column
	PrimaryKey bool
	Visible    bool // true if the TABLE_MAP does not say
}

// Display is how SELECT pads a number. Most columns have the zero value, which pads nothing. Checkpoints store its JSON
// form.
type Display struct {
	// Width is the length to which ZEROFILL extends the text with leading zeros.
	Width uint8 `json:"width,omitempty"`
	// Fixed marks FLOAT(M,D) and DOUBLE(M,D), which always have Decimals digits after the point.
	Fixed    bool  `json:"fixed,omitempty"`
	Decimals uint8 `json:"decimals,omitempty"`
}

// Precision returns the total number of digits of a DECIMAL.
func (c *Column) Precision() int { return int(c.Meta >> 8) }

// Scale returns the number of digits after the point of a DECIMAL.
func (c *Column) Scale() int { return int(c.Meta & 0xff) }

// CollationBinary is the collation of BINARY, VARBINARY and BLOB.
const CollationBinary = 63

// width is the layout of a value in a row: a length prefix of prefix bytes or, if prefix is 0, a fixed size.
type width struct {
	prefix uint8
	size   uint16
}

// width returns the layout of the column's values, or false if it is unknown.
func (c *Column) width() (width, bool) {
	fixed := func(n int) (width, bool) { return width{size: uint16(n)}, true }
	switch c.Type {
	case ColumnNull:
		return fixed(0)
	case ColumnTiny, ColumnYear:
		return fixed(1)
	case ColumnShort:
		return fixed(2)
	case ColumnInt24, ColumnDate, ColumnOldTime:
		return fixed(3)
	case ColumnLong, ColumnOldTimestamp:
		return fixed(4)
	case ColumnLongLong, ColumnOldDatetime:
		return fixed(8)
	case ColumnFloat, ColumnDouble, ColumnEnum, ColumnSet:
		return fixed(int(c.Meta))
	case ColumnBit:
		return fixed((int(c.Meta) + 7) / 8)
	case ColumnTimestamp:
		return fixed(4 + fractionSize(c.Meta))
	case ColumnDatetime:
		return fixed(5 + fractionSize(c.Meta))
	case ColumnTime:
		return fixed(3 + fractionSize(c.Meta))
	case ColumnDecimal:
		return fixed(scalar.DecimalSize(c.Precision(), c.Scale()))
	case ColumnVarchar, ColumnVarString, ColumnString:
		if c.Meta > 255 {
			return width{prefix: 2}, true
		}
		return width{prefix: 1}, true
	case ColumnBlob, ColumnJSON, ColumnGeometry, ColumnVector:
		return width{prefix: uint8(c.Meta)}, true
	}
	return width{}, false
}

// LengthBytes returns the size of a value's length prefix, or 0 for fixed-size types.
func (c *Column) LengthBytes() int {
	w, _ := c.width()
	return int(w.prefix)
}

// widthsOf appends the widths of the table's columns to dst.
func widthsOf(dst []width, t *Table) ([]width, error) {
	for i := range t.Columns {
		w, ok := t.Columns[i].width()
		if !ok {
			return dst, fmt.Errorf("%w: values of column %d of %s.%s have an unknown length: %s",
				ErrMalformed, i+1, t.Schema, t.Name, t.Columns[i].Type)
		}
		dst = append(dst, w)
	}
	return dst, nil
}

func fractionSize(digits uint16) int { return int(digits+1) / 2 }

// IsJSON reports whether the column is JSON, or LONGTEXT in utf8mb4_bin, which is what MariaDB means by JSON. The
// latter is kept as it was written, and may be invalid.
func (c *Column) IsJSON() bool {
	const utf8mb4Bin = 46
	return c.Type == ColumnJSON || c.Type == ColumnBlob && c.Meta == 4 && c.Collation == utf8mb4Bin
}
