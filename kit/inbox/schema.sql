CREATE TABLE IF NOT EXISTS inbox_events (
  consumer     VARBINARY(128) NOT NULL,
  source       VARBINARY(255) NOT NULL,
  event_id     VARBINARY(255) NOT NULL,
  processed_at DATETIME(6)    NOT NULL, -- UTC
  PRIMARY KEY (consumer, source, event_id),
  KEY by_age (consumer, processed_at)
) ENGINE=InnoDB;

CREATE TABLE IF NOT EXISTS inbox_dead_letters (
  id               BIGINT UNSIGNED NOT NULL AUTO_INCREMENT PRIMARY KEY,
  consumer         VARBINARY(128) NOT NULL,
  digest           BINARY(32)     NOT NULL, -- the same for every delivery of an event, and for a saga's resends
  source           VARBINARY(255) NOT NULL,
  event_id         VARBINARY(255) NOT NULL, -- empty if the record has no valid id
  topic            VARCHAR(249)   NOT NULL,
  record_partition INT            NOT NULL,
  record_offset    BIGINT         NOT NULL,
  record_timestamp BIGINT         NOT NULL, -- Unix milliseconds
  record_key       LONGBLOB       NULL,
  record_value     LONGBLOB       NULL,
  record_headers   JSON           NOT NULL, -- [{"Key": base64, "Value": base64}]
  last_error       TEXT           NOT NULL,
  failed_at        DATETIME(6)    NOT NULL, -- UTC
  record_key_crc   INT UNSIGNED AS (CRC32(record_key)) STORED /*!80023 INVISIBLE */ /*M! INVISIBLE */,
  UNIQUE KEY by_event (consumer, digest),
  KEY by_consumer (consumer, id),
  KEY by_key (consumer, record_key_crc, id)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4;

-- Only Config.Version uses this table.
CREATE TABLE IF NOT EXISTS inbox_versions (
  consumer  VARBINARY(128) NOT NULL,
  aggregate VARBINARY(255) NOT NULL,
  version   BIGINT         NOT NULL, -- the highest that was applied
  PRIMARY KEY (consumer, aggregate)
) ENGINE=InnoDB;
