package e2e_test

import (
	"maps"
	"strings"
	"testing"
)

const threeWaiting = "www"

// entityWorker has a table as an ORM creates it, with a random key and a nullable time.
func entityWorker(marks, send, fail, history, answer string) worker {
	return worker{
		columns: "id BINARY(16) PRIMARY KEY, aggregate_id VARCHAR(64), payload TEXT, created_at DATETIME(6)" + marks,
		insert:  "id = UUID_TO_BIN(@uuid), aggregate_id = @key, payload = @payload, created_at = @at",
		send:    send, fail: fail, history: history, answer: answer,
		topic: oneTopic, key: "aggregate_id", value: "payload",
	}
}

func (w worker) withSerialKey() worker {
	w.columns = strings.Replace(w.columns, "BINARY(16)", "BIGINT AUTO_INCREMENT", 1)
	w.insert = strings.TrimPrefix(w.insert, "id = UUID_TO_BIN(@uuid), ")
	return w
}

// ambiguousWorkers have tables whose names mislead, or do not say which rows were sent.
func ambiguousWorkers() map[string]worker {
	const date, stamp = ", processed_at DATETIME(6)", "processed_at = @at"
	sentAroundWaiting := manySent + threeWaiting + "sssss"

	flag := entityWorker(date+", IsSuccessfullyProcessed BOOL NOT NULL DEFAULT 0",
		stamp+", IsSuccessfullyProcessed = 1", stamp, sentAroundWaiting, "IsSuccessfullyProcessed")
	polledFlag := flag.withSerialKey()
	polledFlag.polls = true
	withError := func(history, answer string) worker {
		return entityWorker(date+", error TEXT", stamp, stamp+", error = 'timeout'", history, answer)
	}
	django := entityWorker(date, stamp, "", manySent, "")
	django.columns = strings.Replace(django.columns, "BINARY(16)", "CHAR(32)", 1)
	django.insert = strings.Replace(django.insert, "UUID_TO_BIN(@uuid)", "REPLACE(@uuid, '-', '')", 1)
	django.value = `CONCAT('{"event_id":"', BIN_TO_UUID(UNHEX(id)), '","data":', payload, '}')`
	byType := entityWorker(date+", type VARCHAR(9)", stamp, "", manySent, "")
	byType.insert += ", type = @type"
	byType.topic = "CONCAT(@site, IF(type = 'Paid', '.billing', '.sales'))"
	byType.headers = []string{"__TypeId__", "IF(type = 'Paid', 'org.example.Settlement', 'org.example.NewOrder')"}

	return map[string]worker{
		"deletes":                 entityWorker("", deleteRow, "", manySent, "start=snapshot"),
		"deletes, with a backlog": entityWorker("", deleteRow, "", sentAroundWaiting, "start=snapshot").withSerialKey(),
		"a flag of success":       flag,
		"such a flag, polled":     polledFlag,
		"an error":                withError(sentAroundWaiting, "error").withSerialKey(),
		"no error until init":     withError(manySent, ""),
		"an outcome of any name": entityWorker(date+", verdict VARCHAR(9)", stamp+", verdict = 'fine'",
			stamp+", verdict = 'again'", manySent+threeWaiting, "verdict"),
		"unrelated states": entityWorker(date+", TraceState CHAR(9) DEFAULT 'a=1', saga_state CHAR(9)",
			stamp, "", manySent, ""),
		"a UUID without dashes":  django,
		"a class for each topic": byType,
	}
}

// The backlog is long enough to have two rows of several keys.
//
//tier:slow
func TestFailedSendsThatWaitAtTheSwitchArePublishedInOrder(t *testing.T) {
	t.Parallel()
	workers := ambiguousWorkers()
	maps.Copy(workers, otherWorkers)
	workers["the manual's"] = manualsWorker(manySent, false)

	for name, w := range workers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w.later = "sss" + threeWaiting + strings.Repeat(string(pendingEvent), 30)
			takeOver(t, w)
		})
	}
}
