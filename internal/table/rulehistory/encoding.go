package rulehistory

import (
	"bytes"
	"compress/zlib"
	"encoding/base64"
	"encoding/json"
	"io"
	"strings"
)

// maxDecodedBytes bounds the JSON of a history.
const maxDecodedBytes = 32 << 20

// storedHistory is a History with each rule once.
type storedHistory struct {
	History

	Rules   Rules          `json:"rules"`
	Periods []storedPeriod `json:"periods"`
}

type storedPeriod struct {
	Rules []int     `json:"rules"` // indexes
	End   *Boundary `json:"end,omitempty"`
}

// encode returns compressed JSON in base64, because every save of the checkpoint repeats it.
func (h *History) encode() string {
	out := storedHistory{History: *h}
	indexes := map[[2]string]int{}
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
	_ = json.NewEncoder(w).Encode(out) // plain values, written to memory
	_ = w.Close()
	return base64.StdEncoding.EncodeToString(packed.Bytes())
}

// Decode reads a Checkpoint.RuleHistory. It returns nil if that is empty or damaged.
func Decode(text string) *History {
	r, err := zlib.NewReader(base64.NewDecoder(base64.StdEncoding, strings.NewReader(text)))
	if err != nil {
		return nil
	}
	data, err := io.ReadAll(io.LimitReader(r, maxDecodedBytes))
	var in storedHistory
	if err != nil || json.Unmarshal(data, &in) != nil || len(in.Periods) == 0 || len(in.Periods) > maxPeriods {
		return nil
	}
	h := &in.History
	for n, p := range in.Periods {
		if (p.End == nil) != (n == len(in.Periods)-1) {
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
