# For test_contract.py. Use your production rules under "tables". A dry run needs no "kafka" section.
source:
  address: ${env:MYSQL_URL}
  mode: poll # needs neither GTIDs nor replication privileges
tables:
  - table: ${env:MYSQL_DATABASE}.outbox_events
    after_publish: {action: delete, retention: 24h} # a dry run deletes nothing
