package rulehistory

import (
	"bytes"
	"compress/zlib"
	"encoding/base64"
	"encoding/json"
	"io"
	"strings"
)

// This file converts a History (the relay's earlier rules, starts and renames) to and from the string in
// Checkpoint.RuleHistory. Every save of the checkpoint writes the whole string again, so the string must be small. Most
// rules are the same from one period to the next, so each distinct rule is stored once and the periods refer to it by
// index. The JSON is then compressed with zlib and encoded in base64.

// maxDecodedBytes limits the size of the decompressed JSON, so that a damaged history cannot exhaust the memory.
const maxDecodedBytes = 32 << 20

// storedHistory is the JSON layout of a History. Its Periods field replaces History.Periods, which is not marshaled.
type storedHistory struct {
	History

	Rules   Rules          `json:"rules"` // the distinct rules of all periods
	Periods []storedPeriod `json:"periods"`
}

type storedPeriod struct {
	Rules []int     `json:"rules"` // indexes into storedHistory.Rules
	End   *Boundary `json:"end,omitempty"`
}

// encode returns h as a value for Checkpoint.RuleHistory.
func (h *History) encode() string {
	out := storedHistory{History: *h}
	indexes := map[[2]string]int{} // the index in out.Rules, by table and settings
	for _, p := range h.Periods {
		period := storedPeriod{End: p.End}
		for _, rule := range p.Rules {
			key := [2]string{rule.Table, string(rule.Settings)}
			if _, seen := indexes[key]; !seen {
				indexes[key] = len(out.Rules)
				out.Rules = append(out.Rules, rule)
			}
			period.Rules = append(period.Rules, indexes[key])
		}
		out.Periods = append(out.Periods, period)
	}

	var packed bytes.Buffer
	w := zlib.NewWriter(&packed)
	_ = json.NewEncoder(w).Encode(out) // cannot fail: plain values are written to memory
	_ = w.Close()
	return base64.StdEncoding.EncodeToString(packed.Bytes())
}

// Decode parses a Checkpoint.RuleHistory. It returns nil if the text is empty or damaged.
func Decode(text string) *History {
	r, err := zlib.NewReader(base64.NewDecoder(base64.StdEncoding, strings.NewReader(text)))
	if err != nil {
		return nil
	}

	data, err := io.ReadAll(io.LimitReader(r, maxDecodedBytes))
	var in storedHistory
	// A valid history has at least the current period, and no more periods than a PeriodSet has bits for.
	if err != nil || json.Unmarshal(data, &in) != nil || len(in.Periods) == 0 || len(in.Periods) > maxPeriods {
		return nil
	}

	h := &in.History
	for n, p := range in.Periods {
		if (p.End == nil) != (n == len(in.Periods)-1) { // every period but the last must have an end
			return nil
		}

		period := Period{End: p.End}
		for _, i := range p.Rules {
			if i < 0 || i >= len(in.Rules) {
				return nil
			}
			period.Rules = append(period.Rules, in.Rules[i])
		}
		h.Periods = append(h.Periods, period)
	}
	return h
}
