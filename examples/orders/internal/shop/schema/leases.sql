-- A lease lets several workers poll one outbox.
ALTER TABLE outbox_events
  ADD locked_by    VARCHAR(128) NULL,
  ADD locked_until DATETIME(6) NULL;
