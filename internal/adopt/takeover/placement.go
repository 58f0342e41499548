package takeover

import (
	"slices"
	"strconv"

	"outbox-relay/config"
	"outbox-relay/router"
)

// maxChance is how often a sender that places its keys at random may seem to follow a partitioner.
const maxChance = 0.01

// PartitionerFit says which partitioners put every record where the old sender did.
type PartitionerFit struct {
	Names []string

	chance float64 // that one fits a sender which places its keys at random
	keys   int
}

// Proved reports whether exactly one fits, and not by chance.
func (f PartitionerFit) Proved() bool { return len(f.Names) == 1 && f.chance < maxChance }

func fitPartitioners(pairs []*pair) PartitionerFit {
	chance, keys := 1.0, map[string]bool{}
	for _, p := range pairs {
		if key := p.old.Topic + " " + string(p.hashed); p.hashed != nil && !keys[key] {
			keys[key] = true
			chance /= float64(p.partitions)
		}
	}

	names := slices.DeleteFunc(slices.Clone(partitioners), func(name string) bool {
		return slices.ContainsFunc(pairs, func(p *pair) bool { return p.misplacedBy(name) })
	})
	return PartitionerFit{Names: names, chance: chance, keys: len(keys)}
}

// placement is how the old sender chooses a partition. Without a partitionKey or a partition, it hashes the key.
type placement struct {
	partitionKey, partition string // the settings
	emptyIn                 string // the reference of partitionKey, if the key is hashed where that is empty
	fit                     PartitionerFit
}

// findPlacement returns one that fits every record, if there is any.
func (s *sample) findPlacement() (placement, bool) {
	byKey := placement{fit: s.fitHashing(make(texts, len(s.pairs)))}
	keyFits := len(byKey.fit.Names) > 0
	if keyFits && byKey.fit.keys > 0 {
		return byKey, true
	}

	for _, one := range s.series {
		if s.isPartition(one) {
			return placement{partition: one.column.Name, fit: fitPartitioners(nil)}, true
		}
		// Each series is one more try at a fit by chance.
		if p := s.placementBy(one); p.fit.Proved() && p.fit.chance*float64(len(s.series)) < maxChance {
			return p, true
		}
	}
	return byKey, keyFits
}

func (s *sample) placementBy(one series) placement {
	p := placement{partitionKey: one.template().text}
	keys := slices.Clone(one.texts)
	for i, key := range keys {
		if key != nil && len(key) == 0 {
			keys[i], p.emptyIn = nil, one.reference
		}
	}

	p.fit = s.fitHashing(keys)
	if keys.allNull() {
		return placement{fit: p.fit}
	}
	return p
}

// fitHashing tries the partitioners with other partition keys than the rule's.
func (s *sample) fitHashing(partitionKeys texts) PartitionerFit {
	trials := make([]*pair, len(s.pairs))
	for i, p := range s.pairs {
		trials[i] = &pair{old: p.old, partitions: p.partitions}
		trials[i].place(&router.Record{PartitionKey: partitionKeys[i], Partition: router.AnyPartition})
	}
	return fitPartitioners(trials)
}

func (s *sample) isPartition(one series) bool {
	equal := func(text []byte, p *pair) bool { return string(text) == strconv.Itoa(int(p.old.Partition)) }
	isNumber := one.isColumn() && one.column.Type.IsNumeric() && !one.column.PrimaryKey
	return isNumber && !one.texts.constant() && slices.EqualFunc(one.texts, s.pairs, equal)
}

// inferPlacement prefers the guessed partition key, unless the records contradict it.
func (in *inference) inferPlacement() placement {
	p, found := in.findPlacement()
	switch guessed := in.seriesOf(in.rule.PartitionKey); {
	case guessed != nil:
		if own := in.placementBy(*guessed); !found || own.partitionKey != "" && len(own.fit.Names) > 0 {
			p = own
		}
	case p.partitionKey == "" && p.partition == "":
		p.partitionKey = in.rule.PartitionKey // if there is one, it is NULL in these rows
	}

	if p.emptyIn != "" {
		in.note("Where %s is empty, the key chooses the partition. Such rows have their own rule.", p.emptyIn)
	}
	in.Partitioners = p.fit
	return p
}

// apply returns the rules that place a rule's records so. The publisher hashes an empty partition key like any other.
func (p placement) apply(rule config.Table) (rules []config.Table) {
	if p.emptyIn != "" {
		rule.PartitionKey = ""
		rules = append(rules, withCondition(rule, p.emptyIn, ""))
	}
	rule.PartitionKey, rule.Partition = p.partitionKey, p.partition
	return append(rules, rule)
}
