-- The tables of the Java, Python and Node examples, besides the outbox table that "outbox-relay schema" prints.
-- "make dev" and Compose create them all.

-- The writer's table.
CREATE TABLE orders (
  id    CHAR(36) NOT NULL PRIMARY KEY,
  total INT      NOT NULL -- cents
);

-- The consumer's tables. order_id is not unique, so only the inbox prevents a second invoice.
CREATE TABLE invoices (
  id       BIGINT       NOT NULL AUTO_INCREMENT PRIMARY KEY,
  order_id VARCHAR(255) NOT NULL,
  total    INT          NOT NULL
);

CREATE TABLE inbox_events (
  consumer     VARBINARY(128) NOT NULL,
  source       VARBINARY(255) NOT NULL,
  event_id     VARBINARY(255) NOT NULL,
  processed_at DATETIME(6)    NOT NULL, -- UTC
  PRIMARY KEY (consumer, source, event_id),
  KEY by_age (consumer, processed_at)
);
