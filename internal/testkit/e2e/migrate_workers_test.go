package e2e_test

import (
	"strings"
	"testing"

	"github.com/IBM/sarama"
)

// worker is a polling worker and its table. Most fields are SQL. In insert, @n numbers an event, @key is its aggregate,
// @kind and @type are the types of both, @uuid is its id, @at its time, and @payload its JSON. @site begins each topic.
type worker struct {
	columns, insert string
	payload         string // the column; empty for "payload"

	// The assignments with which the worker marks a row. retry undoes fail.
	send, fail, retry, claim string

	// The parts of a row's record. headers has pairs of a name and a value.
	topic, key, value string
	headers           []string
	partitioner       sarama.PartitionerConstructor // nil for sarama's default

	// history has a letter for each row that precedes the takeover; see sentEvent.
	history string
	// later has those of the rows between init and the switch.
	later string
	// answer is a part of the command to choose, if init must ask a question.
	answer string
	// polls chooses "From your own polling worker" instead of "Start with init".
	polls bool
}

// The letters of a history.
const (
	sentEvent      = 's'
	lostEvent      = 'l' // marked as sent, without a record
	pendingEvent   = 'p'
	claimedEvent   = 'c' // the worker has died before it sent the row
	retriedEvent   = 'f' // failed; the user sets it back to pending
	abandonedEvent = 'x' // failed; nobody wants it
	waitingEvent   = 'w' // failed; the worker would try again
)

// deleteRow stands for the assignments of a worker that deletes what it has sent.
const deleteRow = "DELETE"

// manySent are enough rows to prove a partitioner.
var manySent = strings.Repeat(string(sentEvent), 30)

// manualsWorker has the table of docs/adopt/existing-table.md.
func manualsWorker(history string, polls bool) worker {
	return worker{
		columns: `id BIGINT AUTO_INCREMENT PRIMARY KEY, aggregate_type VARCHAR(64) NOT NULL,
			aggregate_id VARCHAR(64) NOT NULL, event_type VARCHAR(64) NOT NULL, payload JSON NOT NULL,
			state ENUM('NEW', 'SENDING', 'SENT', 'ERROR') NOT NULL DEFAULT 'NEW',
			created_at DATETIME(6) NOT NULL DEFAULT CURRENT_TIMESTAMP(6), sent_at DATETIME(6) NULL, KEY (state, id)`,
		insert: "aggregate_type = @kind, aggregate_id = @key, event_type = @type, payload = @payload, created_at = @at",
		send:   "state = 'SENT', sent_at = @at", fail: "state = 'ERROR'", retry: "state = 'NEW'", claim: "state = 'SENDING'",
		topic: oneTopic, key: "aggregate_id", value: "payload",
		history: history, polls: polls,
	}
}

const oneTopic = "CONCAT(@site, '.events')"

var otherWorkers = map[string]worker{
	"usual statuses, with ids": {
		columns: usualWorkerColumns,
		insert: `aggregate_type = @kind, aggregate_id = 9000 + @n % 23, event_type = @type, payload = @payload,
			idempotency_key = @uuid, created_at = @at`,
		send: "status = 'PUBLISHED', published_at = @at", fail: "status = 'FAILED'", retry: "status = 'PENDING'",
		claim: "status = 'PROCESSING', locked_by = 'worker', locked_until = @at",
		topic: "CONCAT(@site, '.', aggregate_type)", key: "aggregate_id", value: "payload",
		headers: []string{"id", "id", "event_type", "event_type"},
		history: "fsl" + manySent + "fcsp", polls: true,
	},
	"random keys and a BIT": {
		columns: `id BINARY(16) PRIMARY KEY, aggregate_id VARCHAR(255), type VARCHAR(255), payload TEXT,
			created_at DATETIME(6) NOT NULL, processed BIT(1) NOT NULL`,
		insert: `id = UUID_TO_BIN(@uuid), aggregate_id = @key, type = @type, payload = @payload, created_at = @at,
			processed = 0`,
		send:  "processed = 1",
		topic: oneTopic, key: "aggregate_id", value: "payload", headers: []string{"eventId", "BIN_TO_UUID(id)"},
		history: "sp" + manySent + "lsp",
	},
	"only a time, in camel case": {
		columns: `id CHAR(36) PRIMARY KEY, aggregateId VARCHAR(191) NOT NULL, eventType VARCHAR(191) NOT NULL,
			payload JSON NOT NULL, createdAt DATETIME(3) NOT NULL, processedAt DATETIME(3), KEY (processedAt, createdAt)`,
		insert: "id = @uuid, aggregateId = @key, eventType = @type, payload = @payload, createdAt = @at",
		send:   "processedAt = @at",
		topic:  "CONCAT(@site, '.', eventType)", key: "aggregateId", value: "payload",
		history: "p" + manySent + "psp", polls: true,
	},
	"a topic in each row, with CRC32": {
		columns: `id SERIAL PRIMARY KEY, topic VARCHAR(255) NOT NULL, message_key VARCHAR(255), body LONGTEXT NOT NULL,
			status VARCHAR(20) NOT NULL DEFAULT 'pending', created_at TIMESTAMP NULL, updated_at TIMESTAMP NULL`,
		insert:  "topic = CONCAT(@site, '.', @kind), message_key = @key, body = @payload, created_at = @at",
		payload: "body",
		send:    "status = 'sent', updated_at = NOW()", fail: "status = 'failed'", retry: "status = 'pending'",
		topic: "topic", key: "message_key", value: "body", partitioner: sarama.NewConsistentCRCHashPartitioner,
		history: "sfs" + manySent + "lff",
	},
	"numeric codes": {
		columns: `id BIGINT AUTO_INCREMENT PRIMARY KEY, biz_key VARCHAR(64) NOT NULL, content TEXT NOT NULL,
			status TINYINT NOT NULL DEFAULT 0, create_time DATETIME NOT NULL, KEY (status)`,
		insert: "biz_key = @key, content = @payload, create_time = @at", payload: "content",
		send:  "status = 2",
		topic: oneTopic, key: "biz_key", value: "content",
		history: manySent + "pp",
	},
	"the key in the payload, and no backlog": {
		columns: `id INT AUTO_INCREMENT PRIMARY KEY, event_name VARCHAR(80) NOT NULL, payload JSON NOT NULL,
			is_sent BOOL NOT NULL DEFAULT 0, created_at TIMESTAMP(6) NOT NULL`,
		insert: "event_name = @type, payload = @payload, created_at = @at",
		send:   "is_sent = 1",
		topic:  oneTopic, key: "payload->>'$.orderId'", value: "payload", headers: []string{"type", "event_name"},
		history: manySent + "ls",
	},
	"no key and no time": {
		columns: "id BIGINT AUTO_INCREMENT PRIMARY KEY, payload BLOB NOT NULL, dispatched BOOL NOT NULL DEFAULT 0",
		insert:  "payload = @payload",
		send:    "dispatched = 1",
		topic:   oneTopic, key: "NULL", value: "payload",
		history: "sp" + manySent + "p", polls: true,
	},
	"a time in a header": {
		columns: `id BIGINT AUTO_INCREMENT PRIMARY KEY, event_id CHAR(36) NOT NULL UNIQUE, entity_id VARCHAR(40) NOT NULL,
			payload JSON NOT NULL, status VARCHAR(16) NOT NULL DEFAULT 'READY', created_at DATETIME NOT NULL, KEY (status)`,
		insert: "event_id = @uuid, entity_id = @key, payload = @payload, created_at = @at",
		send:   "status = 'DONE'", fail: "status = 'ERROR'", retry: "status = 'READY'",
		topic: oneTopic, key: "entity_id", value: "payload",
		headers: []string{"message-id", "event_id", "occurred-at", "DATE_FORMAT(created_at, '%Y-%m-%dT%TZ')"},
		history: "xsf" + manySent + "lxp", polls: true,
	},
	"an empty partition key": {
		columns: `id BIGINT AUTO_INCREMENT PRIMARY KEY, topic VARCHAR(200) NOT NULL, event_key VARCHAR(64) NOT NULL,
			partition_key VARCHAR(64) NOT NULL DEFAULT '', payload JSON NOT NULL, headers JSON NOT NULL,
			created_at DATETIME NOT NULL, delivered_at DATETIME`,
		insert: `topic = CONCAT(@site, '.', @kind), event_key = @key, payload = @payload, created_at = @at,
			headers = JSON_OBJECT('correlation', @uuid)`,
		send:  "delivered_at = @at",
		topic: "topic", key: "event_key", value: "payload", headers: []string{"correlation", "headers->>'$.correlation'"},
		history: "pp" + manySent,
	},
	"the id as the key, and times as numbers": {
		columns: `id CHAR(36) PRIMARY KEY, aggregate_id VARCHAR(40) NOT NULL, data TEXT NOT NULL,
			created_at BIGINT NOT NULL, sent_at BIGINT NOT NULL DEFAULT 0`,
		insert: "id = @uuid, aggregate_id = @key, data = @payload, created_at = UNIX_TIMESTAMP(@at) * 1000", payload: "data",
		send:  "sent_at = UNIX_TIMESTAMP(@at) * 1000",
		topic: oneTopic, key: "id", value: "data", headers: []string{"source", "'shop'"},
		history: manySent + "psp",
	},
	"an envelope": {
		columns: `id BIGINT AUTO_INCREMENT PRIMARY KEY, event_id CHAR(36) NOT NULL, aggregate_id VARCHAR(40) NOT NULL,
			event_type VARCHAR(40) NOT NULL, payload JSON NOT NULL, created_at DATETIME(6) NOT NULL,
			publish_status ENUM('INIT', 'SUCCESS', 'FAILED') NOT NULL DEFAULT 'INIT'`,
		insert: "event_id = @uuid, aggregate_id = @key, event_type = @type, payload = @payload, created_at = @at",
		send:   "publish_status = 'SUCCESS'", fail: "publish_status = 'FAILED'", retry: "publish_status = 'INIT'",
		topic: oneTopic, key: "aggregate_id",
		value:   `CONCAT('{"id":"', event_id, '","type":"', event_type, '","data":', payload, '}')`,
		history: "f" + manySent + "xsp",
	},
}

// The early failed row is pending when the poller starts, so each later row may have been pending too.
//
//tier:long
func TestFixDoesNotRepeatAWorkersHistoryAfterPolling(t *testing.T) {
	t.Parallel()
	takeOver(t, manualsWorker("sf"+manySent+"xcp", true))
}

//tier:long
func TestAWorkersSentRowsAreNoProblemAfterInit(t *testing.T) {
	t.Parallel()
	takeOver(t, manualsWorker("sl"+manySent+"fcp", false))
}

//tier:slow
func TestWorkersAreTakenOverToAnEmptyTable(t *testing.T) {
	t.Parallel()
	for name, w := range otherWorkers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			takeOver(t, w)
		})
	}
}
