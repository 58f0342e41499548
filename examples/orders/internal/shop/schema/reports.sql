-- One row for each event that a report has counted. Like the ledger, it has no unique key, so a repeat would show.
CREATE TABLE report_lines (
  id         BIGINT AUTO_INCREMENT PRIMARY KEY,
  report     VARCHAR(128) NOT NULL,
  order_id   VARBINARY(255) NOT NULL,
  event_type VARCHAR(100) NOT NULL,
  KEY by_report (report)
);
