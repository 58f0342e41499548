-- The relay records here what has become of each event.
ALTER TABLE outbox_events
  ADD status       ENUM('PENDING', 'PROCESSING', 'PUBLISHED', 'FAILED') NOT NULL DEFAULT 'PENDING',
  ADD published_at DATETIME(6) NULL,
  ADD KEY by_status (status, id);
