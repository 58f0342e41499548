CREATE DATABASE IF NOT EXISTS shop;
USE shop;

-- As "outbox-relay schema" prints it.
CREATE TABLE IF NOT EXISTS `outbox_events` (
  id              BIGINT UNSIGNED NOT NULL AUTO_INCREMENT PRIMARY KEY,
  aggregate_type  VARCHAR(64)  NOT NULL,
  aggregate_id    VARCHAR(255) NOT NULL,
  event_type      VARCHAR(100) NOT NULL,
  payload         JSON         NOT NULL,
  headers         JSON         NULL,
  idempotency_key VARCHAR(128) NOT NULL UNIQUE,
  created_at      DATETIME(6)  NOT NULL DEFAULT CURRENT_TIMESTAMP(6),
  -- For after_publish and poll mode:
  status          ENUM('PENDING', 'PROCESSING', 'PUBLISHED', 'FAILED') NOT NULL DEFAULT 'PENDING',
  published_at    DATETIME(6)  NULL,
  attempts        INT UNSIGNED NOT NULL DEFAULT 0,
  last_error      TEXT         NULL,
  -- For poll mode only. To delay rows, add: available_at DATETIME(6) NULL
  locked_by       VARCHAR(128) NULL,
  locked_until    DATETIME(6)  NULL,
  KEY ix_outbox_status (status, id)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;

CREATE USER outbox_relay IDENTIFIED BY 'playground';
GRANT REPLICATION SLAVE, REPLICATION CLIENT, XA_RECOVER_ADMIN ON *.* TO outbox_relay;
GRANT SELECT, UPDATE, DELETE ON shop.outbox_events TO outbox_relay;

-- Your application's account. Its tests may create databases whose names start with "shop".
CREATE USER shop IDENTIFIED BY 'playground';
GRANT ALL ON `shop%`.* TO shop;

-- Stands in for an application. "make dev" leaves it out. To stop it: DROP EVENT shop.place_orders;
CREATE EVENT place_orders ON SCHEDULE EVERY 1 SECOND DO
  INSERT INTO outbox_events (aggregate_type, aggregate_id, event_type, payload, idempotency_key, headers) VALUES
    ('order', UUID(), 'OrderPlaced', '{"total": 99}', CONCAT(UNIX_TIMESTAMP(), '-', UUID()), '{"source": "shop"}'),
    ('payment', UUID(), 'PaymentReceived', '{"method": "card"}', CONCAT(UNIX_TIMESTAMP(), '-', UUID()), '{"source": "shop"}');
