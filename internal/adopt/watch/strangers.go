package watch

import "time"

// bitset remembers hashes, and sometimes mistakes another for one of them. The zero value is empty.
type bitset []byte

const bitsetBits = 1 << 25

func (b *bitset) add(hash uint64) {
	if *b == nil {
		*b = make(bitset, bitsetBits/8)
	}
	(*b)[hash%bitsetBits/8] |= 1 << (hash % 8)
}

func (b bitset) has(hash uint64) bool { return b != nil && b[hash%bitsetBits/8]&(1<<(hash%8)) != 0 }

// addNameless notes a record without an id.
func (j *judge) addNameless(content uint64) {
	j.nameless.add(content)
	j.totals.RecordsWithoutID++
}

func (j *judge) mayBeNameless(r *row) bool {
	return j.nameless != nil && (r.content == 0 || j.nameless.has(r.content))
}

// traits returns what a row and its record may still share if the relay has changed the rest.
func (j *judge) traits(hash, content uint64) []uint64 {
	if j.matching.ByContent {
		return []uint64{content, payloadHash(hash, content)}
	}
	return []uint64{content}
}

// slot divides time so that a record that is not late is in its row's slot or the next.
func (j *judge) slot(at int64) uint64 { return uint64(at / max(j.Late, time.Minute).Microseconds()) }

// addStrangers notes records that match no row. They matter only where the relay may have changed what is matched.
func (j *judge) addStrangers(s *survey, g *group) {
	if !j.matching.ByContent && !j.matching.partial {
		return
	}
	for _, r := range g.records {
		if !j.inPeriod(r.at) || r.at >= j.began { // its row was not read
			continue
		}
		for _, trait := range j.traits(g.hash, r.content) {
			s.strangers.add(combine(trait, j.slot(r.at)))
		}
	}
}

// mayBeStranger reports whether a record that matches no row is from a row's time, and has something of its content.
func (j *judge) mayBeStranger(e *event) bool {
	if j.survey.strangers == nil || !j.isTimed(e.row) {
		return j.survey.strangers != nil
	}
	for _, trait := range j.traits(e.group.hash, e.content) {
		for slot := j.slot(e.from); slot <= j.slot(e.at)+1; slot++ {
			if j.survey.strangers.has(combine(trait, slot)) {
				return true
			}
		}
	}
	return false
}
