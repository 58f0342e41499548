CREATE TABLE products (
  sku   VARBINARY(32) PRIMARY KEY,
  cents BIGINT NOT NULL
);
INSERT INTO products VALUES ('book', 1500), ('desk', 24900), ('lamp', 4200), ('mug', 900), ('pen', 250),
  ('piano', 480000);
CREATE TABLE orders (
  id          BIGINT AUTO_INCREMENT PRIMARY KEY,
  order_id    VARBINARY(32) NOT NULL UNIQUE,
  status      ENUM('PENDING', 'CONFIRMED', 'CANCELLED') NOT NULL DEFAULT 'PENDING',
  cents       BIGINT NOT NULL,
  reason      TEXT NOT NULL DEFAULT (''), -- why it was cancelled
  note        VARCHAR(200) NOT NULL DEFAULT '',
  version     INT NOT NULL DEFAULT 1,
  created_at  DATETIME(6) NOT NULL DEFAULT NOW(6),
  finished_at DATETIME(6) NULL
);
CREATE TABLE order_items (
  order_id VARBINARY(32) NOT NULL,
  sku      VARBINARY(32) NOT NULL,
  quantity INT NOT NULL,
  PRIMARY KEY (order_id, sku)
);
CREATE TABLE order_queue (
  order_id    VARBINARY(32) PRIMARY KEY,
  command     JSON NOT NULL,
  status      ENUM('QUEUED', 'FAILED') NOT NULL DEFAULT 'QUEUED',
  last_error  TEXT NULL, -- NULL if no worker has lived to report one
  leases      INT NOT NULL DEFAULT 0, -- counts the claims, and so identifies the latest
  lease_until DATETIME(6) NULL, -- NULL once the command has failed, so it is never due
  KEY (lease_until)
);
