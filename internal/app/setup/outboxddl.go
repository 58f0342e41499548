package setup

import "outbox-relay/internal/mysql/sqlname"

const eventColumns = `
  id              BIGINT UNSIGNED NOT NULL AUTO_INCREMENT PRIMARY KEY,
  aggregate_type  VARCHAR(64)  NOT NULL,
  aggregate_id    VARCHAR(255) NOT NULL,
  event_type      VARCHAR(100) NOT NULL,
  payload         JSON         NOT NULL,
  headers         JSON         NULL,
  idempotency_key VARCHAR(128) NOT NULL UNIQUE,
  created_at      DATETIME(6)  NOT NULL DEFAULT CURRENT_TIMESTAMP(6)`

const stateColumns = `,
  -- For after_publish and poll mode:
  status          ENUM('PENDING', 'PROCESSING', 'PUBLISHED', 'FAILED') NOT NULL DEFAULT 'PENDING',
  published_at    DATETIME(6)  NULL,
  attempts        INT UNSIGNED NOT NULL DEFAULT 0,
  last_error      TEXT         NULL,
  -- For poll mode only. To delay rows, add: available_at DATETIME(6) NULL
  locked_by       VARCHAR(128) NULL,
  locked_until    DATETIME(6)  NULL,
  KEY ix_outbox_status (status, id)`

// OutboxDDL returns the recommended definition of an outbox table. name may lack the schema.
func OutboxDDL(name string, minimal bool) (string, error) {
	if _, table, err := sqlname.Parse("any." + name); err == nil {
		name = sqlname.Quote(table)
	} else if schema, table, err := sqlname.Parse(name); err == nil {
		name = sqlname.Quote(schema) + "." + sqlname.Quote(table)
	} else {
		return "", err
	}
	columns := eventColumns
	if !minimal {
		columns += stateColumns
	}
	const options = "ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin"
	return "CREATE TABLE IF NOT EXISTS " + name + " (" + columns + "\n) " + options + ";\n", nil
}
