package main

import (
	"fmt"

	"github.com/go-mysql-org/go-mysql/client"
	gomysql "github.com/go-mysql-org/go-mysql/mysql"
	"github.com/go-sql-driver/mysql"
)

// connection is a session whose results stay the text that the server sent; database/sql would read numbers into numbers.
type connection struct{ *client.Conn }

func connect(dsn string) (*connection, error) {
	config, err := mysql.ParseDSN(dsn)
	if err != nil {
		return nil, err
	}
	c, err := client.Connect(config.Addr, config.User, config.Passwd, config.DBName)
	if err != nil {
		return nil, err
	}
	return &connection{c}, nil
}

// exec runs the statements in order and stops at the first error.
func (c *connection) exec(statements ...string) error {
	for _, s := range statements {
		if _, err := c.Execute(s); err != nil {
			return fmt.Errorf("%.6000s: %w", s, err)
		}
	}
	return nil
}

// query gives the rows in the text protocol; nil is NULL.
func (c *connection) query(statement string) ([][]*string, error) {
	// The client cannot parse every number that the server prints, such as the 000-0 of a DOUBLE ZEROFILL.
	asText := func(result *gomysql.Result) error {
		for _, field := range result.Fields {
			field.Type = gomysql.MYSQL_TYPE_VAR_STRING
		}
		return nil
	}

	var out [][]*string
	err := c.ExecuteSelectStreaming(statement, new(gomysql.Result), func(values []gomysql.FieldValue) error {
		row := make([]*string, len(values))
		for i := range values {
			if values[i].Type != gomysql.FieldValueTypeNull {
				row[i] = new(string(values[i].AsString()))
			}
		}
		out = append(out, row)
		return nil
	}, asText)
	if err != nil {
		return nil, fmt.Errorf("%.6000s: %w", statement, err)
	}
	return out, nil
}
