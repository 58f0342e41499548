package poison

// Policy says what happens to the poison records of a rule.
type Policy struct {
	Action Action
	// Topic is the dead-letter topic. It is also used if the operator asks Relay.Skip for a dead letter.
	Topic string
}

// Action is what is done with a poison record.
type Action uint8

const (
	// Halt halts the relay. No later record is published in the same partition, and the checkpoint does not
	// advance past the row.
	Halt Action = iota
	// Skip discards the record, and counts and logs it.
	Skip
	// DeadLetter publishes as much of the record as possible to another topic.
	DeadLetter
)

// Policies holds the policy of every rule. With the zero value, every poison row halts the relay.
type Policies struct {
	ByRule  []Policy // in the order of the router's rules
	Default Policy   // for a row without a rule
}

// Of returns the policy of the rule with that index, which may be router.NoRule.
func (p *Policies) Of(rule int) Policy {
	if rule >= 0 && rule < len(p.ByRule) {
		return p.ByRule[rule]
	}
	return p.Default
}
