package catalog

import (
	"context"
	"slices"
	"strings"
	"time"

	"outbox-relay/internal/mysql/mysqlconn"
)

// Omittable returns the indexes of the columns that the binlog may lack for an INSERT, under a value of
// binlog_row_image. Those are the columns that an INSERT can leave to NULL or to a constant default. The server logs
// the values that it computes, such as that of AUTO_INCREMENT or CURRENT_TIMESTAMP.
func Omittable(ctx context.Context, c *mysqlconn.Conn, timeout time.Duration, t *Table, image string) ([]int, error) {
	if image == "FULL" {
		return nil, nil
	}

	computed := "EXTRA LIKE '%DEFAULT_GENERATED%'"
	if c.MariaDB() { // it shows a constant in quotes
		computed = "IFNULL(COLUMN_DEFAULT, '') LIKE '%)'"
	}
	// Column.Default does not tell an empty default from none.
	rows, err := c.Rows(ctx, timeout, "SELECT COLUMN_NAME FROM information_schema.COLUMNS WHERE "+isTable(t.Name)+
		" AND (IS_NULLABLE = 'YES' OR COLUMN_DEFAULT IS NOT NULL) AND NOT ("+computed+")")
	if err != nil {
		return nil, err
	}
	optional := slices.Concat(rows...)

	var omittable []int
	for i := range t.Columns {
		if column := &t.Columns[i]; slices.Contains(optional, column.Name) && !column.alwaysLogged(image) {
			omittable = append(omittable, i)
		}
	}
	return omittable, nil
}

// alwaysLogged reports whether the image MINIMAL or NOBLOB has a column that the INSERT does not name.
func (c *Column) alwaysLogged(image string) bool {
	if c.Generated || strings.HasPrefix(strings.ToLower(c.Default), "current_timestamp") {
		return true
	}

	isBlob := strings.HasSuffix(c.DataType, "blob") || strings.HasSuffix(c.DataType, "text")
	return image == "NOBLOB" && !isBlob
}
