package saga

import (
	"encoding/json"
	"testing"

	"outbox-relay/internal/testkit/pinned"
)

func TestPinnedMessages(t *testing.T) {
	t.Parallel()
	pinned.JSON(t, pinned.Filled[Command](), `
		{"saga":"s1","correlation_id":"s2","action":"s3","undo":true,"reply_to":"s4","data":5,"results":{"s6":7},
		"must_succeed":true}`)
	pinned.JSON(t, pinned.Filled[reply](), `
		{"saga":"s1","correlation_id":"s2","action":"s3","undo":true,"ok":true,"result":4,"reason":"s5",
		"failed_action":"s6"}`)
	pinned.JSON(t, []any{Command{}, reply{}}, `
		[{"saga":"","correlation_id":"","action":"","undo":false,"reply_to":"","data":null,"results":null},
		{"saga":"","correlation_id":"","action":"","undo":false,"ok":false}]`)
	pinned.JSON(t, []string{ReplyType, errorAction, resolved, timeoutHeader, succeededHeader, startedHeader}, `
		["SagaReply","(error)","(resolved by hand)","saga-timeout-ms","saga-action-succeeded","saga-started-us"]`)
}

func TestPinnedStates(t *testing.T) {
	t.Parallel()
	pinned.JSON(t, []State{Pending, Running, Completed, Failed, Compensating, Compensated, CompensationFailed}, `
		["PENDING","RUNNING","COMPLETED","FAILED","COMPENSATING","COMPENSATED","COMPENSATION_FAILED"]`)
	pinned.JSON(t, []actionOutcome{actionNone, actionDone, actionRejected, actionBlocked}, `
		["NONE","DONE","REJECTED","BLOCKED"]`)
}

// Participants pass the key to other systems, and the inbox stores a digest of each subject.
func TestPinnedKeyAndSubjects(t *testing.T) {
	t.Parallel()
	c := Command{Saga: "order", CorrelationID: "a:b é", Action: "pay", Undo: true}
	own, settled := subjects("command", c)
	pinned.JSON(t, []any{c.Key(), own, settled}, `
		["order:a%3Ab+%C3%A9:pay","command undo order:a%3Ab+%C3%A9:pay",["command do order:a%3Ab+%C3%A9:pay",
		"command undo order:a%3Ab+%C3%A9:pay"]]`)
}

func TestPinnedStoredReply(t *testing.T) {
	t.Parallel()
	r := reply{
		Saga: "order", CorrelationID: "7", Action: "pay", Result: json.RawMessage(`{"a": "<"}`), Reason: "<&>\u2028é😀",
	}
	pinned.JSON(t, r, `{"saga":"order","correlation_id":"7","action":"pay","undo":false,"ok":false,
		"result":{"a":"\u003c"},"reason":"\u003c\u0026\u003e\u2028é\ud83d\ude00"}`)

	text, err := json.Marshal(r)
	const want = "965b15b7b14bc8390e76c7266f7338f005eb1076d71bf482e0d0b98e9b9c1429"
	if got := replyDigest(text); err != nil || got != want {
		t.Errorf("the digest is %s, %v; want %s", got, err, want)
	}
}
