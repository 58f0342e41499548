-- The orchestrator's tables. Times are UTC.
CREATE TABLE IF NOT EXISTS saga_instances (
  saga           VARBINARY(64)  NOT NULL,
  correlation_id VARBINARY(128) NOT NULL,
  state          ENUM('RUNNING','COMPLETED','FAILED','COMPENSATING','COMPENSATED','COMPENSATION_FAILED') NOT NULL,
  current_step   INT         NOT NULL,
  data           JSON        NOT NULL,
  reason         TEXT        NOT NULL, -- why the saga did not complete
  deadline       DATETIME(6) NULL,     -- NULL once the saga has ended
  created_at     DATETIME(6) NOT NULL,
  updated_at     DATETIME(6) NOT NULL,
  PRIMARY KEY (saga, correlation_id),
  KEY by_deadline (saga, deadline),
  KEY by_state (saga, state, created_at)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4;

CREATE TABLE IF NOT EXISTS saga_steps (
  saga           VARBINARY(64)  NOT NULL,
  correlation_id VARBINARY(128) NOT NULL,
  step           INT          NOT NULL, -- from 0
  participant    VARCHAR(64)  NOT NULL,
  action         VARCHAR(100) NOT NULL,
  compensation   VARCHAR(100) NOT NULL, -- an event type, empty, or the text (point of no return)
  timeout_ns     BIGINT       NOT NULL,
  max_attempts   BIGINT       NOT NULL,
  state ENUM('PENDING','RUNNING','COMPLETED','FAILED','COMPENSATING','COMPENSATED','COMPENSATION_FAILED') NOT NULL,
  attempts       INT          NOT NULL, -- commands sent for the action, or for the compensation once that has begun
  result         JSON         NULL,
  last_error     TEXT         NOT NULL,
  updated_at     DATETIME(6)  NOT NULL,
  PRIMARY KEY (saga, correlation_id, step)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4;

-- A participant's table. Rows with an empty correlation_id are the kit's own: they list the External operations, and
-- hold the replies that wait for their orchestrator.
CREATE TABLE IF NOT EXISTS saga_barriers (
  saga           VARBINARY(64)  NOT NULL,
  correlation_id VARBINARY(128) NOT NULL,
  action         VARBINARY(100) NOT NULL,
  outcome        ENUM('NONE','DONE','REJECTED','BLOCKED') NOT NULL, -- BLOCKED: the compensation came first
  compensated    BOOL        NOT NULL,
  result         JSON        NULL,
  reason         TEXT        NOT NULL,
  updated_at     DATETIME(6) NOT NULL,
  PRIMARY KEY (saga, correlation_id, action)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4;
