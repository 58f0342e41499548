package watch

import (
	"math"
	"slices"
)

// evidence is how the sampled records fare if they are matched with rows by a pair.
type evidence struct {
	Pair

	role    role
	matches []match
	values  int // that are distinct among the matches
	long    int // of the matches
	shared  int // the matches that have several rows
	// share is the part of the records that have a match, in the cohort where that is largest.
	share float64
}

// match is a record and the rows that may be its own.
type match struct {
	record sampled
	rows   []sampled
}

// nearlyAll allows for a few odd records.
func nearlyAll(n, all int) bool { return 10*n >= 9*all }

func (e *evidence) explainsMost() bool { return e.share > 0.5 }

func (e *evidence) isLong() bool { return nearlyAll(e.long, len(e.matches)) }

func (e *evidence) isUnique() bool { return nearlyAll(len(e.matches)-e.shared, len(e.matches)) }

// weigh matches the records with the rows that equal them in p and in the other pairs.
func (c *chooser) weigh(p Pair, others ...Pair) *evidence {
	const smallestCohort = 10
	pairs := append([]Pair{p}, others...)
	hashOf := func(s sampled, side func(Pair) Field) (hash uint64, complete bool) {
		for _, p := range pairs {
			v, present := s[side(p)]
			if !present {
				return 0, false
			}
			hash = combine(hash, v.hash)
		}
		return hash, true
	}
	rows := map[uint64][]sampled{}
	for _, row := range c.rows {
		if hash, complete := hashOf(row, func(p Pair) Field { return p.Column }); complete {
			rows[hash] = append(rows[hash], row)
		}
	}
	e := &evidence{Pair: p, role: c.roles[p]}
	values, inCohort := map[uint64]bool{}, map[string]int{}
	for _, record := range c.records {
		hash, complete := hashOf(record.fields, func(p Pair) Field { return p.Record })
		if !complete || len(rows[hash]) == 0 {
			continue
		}
		e.matches = append(e.matches, match{record.fields, rows[hash]})
		e.long += count(record.fields[p.Record].long)
		e.shared += count(len(rows[hash]) > 1)
		values[hash] = true
		for _, cohort := range record.cohorts {
			inCohort[cohort]++
		}
	}
	e.values = len(values)
	e.share = float64(len(e.matches)) / float64(max(len(c.records), 1))
	for cohort, n := range inCohort {
		if size := c.cohorts[cohort]; size >= smallestCohort || cohort == periodCohort {
			e.share = max(e.share, float64(n)/float64(size))
		}
	}
	return e
}

func equalIn(p Pair, row, record sampled) bool {
	v, present := row[p.Column]
	return present && v.hash == record[p.Record].hash
}

// agreement counts the rows that equal one of their records in some pair of fields.
type agreement struct {
	rows int
	// By chance, a row would equal a record in these values as often as the records have them.
	frequencies, logChance float64
}

// overlap is what else the rows of an id have in common with their records.
type overlap struct {
	pairs     map[Pair]*agreement
	rows      int
	confirmed int // the rows that share an uncommon value with a record
	twice     int // the rows that have their id in another field too, so the record may carry that one
}

func (c *chooser) overlapOf(e *evidence) *overlap {
	byID := map[uint64][]match{}
	for _, m := range e.matches {
		id := m.record[e.Record].hash
		byID[id] = append(byID[id], m)
	}
	o := &overlap{pairs: map[Pair]*agreement{}, rows: len(byID)}
	for id, matches := range byID {
		columns := map[uint64][]Field{}
		for column, v := range matches[0].rows[0] {
			columns[v.hash] = append(columns[v.hash], column)
		}
		o.twice += count(len(columns[id]) > 1)
		delete(columns, id)
		frequencies, uncommon := map[Pair]float64{}, false
		for _, m := range matches {
			for f, v := range m.record {
				for _, column := range columns[v.hash] {
					copies := c.copies[fieldValue{f, v.hash}]
					frequencies[Pair{column, f}] = float64(copies) / float64(c.having[f])
					uncommon = uncommon || copies <= max(len(c.records)/2, 1)
				}
			}
		}
		o.confirmed += count(uncommon)
		for p, frequency := range frequencies {
			if o.pairs[p] == nil {
				o.pairs[p] = new(agreement)
			}
			a := o.pairs[p]
			a.rows++
			a.frequencies += frequency
			a.logChance += math.Log10(frequency)
		}
	}
	return o
}

// hasWitness reports whether nearly all rows equal their records in one other field, which chance cannot explain.
func (o *overlap) hasWitness() bool {
	const logChance = -6
	for _, a := range o.pairs {
		if nearlyAll(a.rows, o.rows) && 2*a.frequencies <= float64(a.rows) && a.logChance < logChance {
			return true
		}
	}
	return false
}

// usualContent returns the columns that rows have in common with their records. Some of the matches may be another
// table's records with the same id and key, so the value need not be equal in all.
func (o *overlap) usualContent() (content []Pair) {
	for p, a := range o.pairs {
		if p.Column.Path == "" && o.confirmed > 0 &&
			(a.rows >= o.confirmed || p.Record == wholeValue && 2*a.rows >= o.confirmed) {
			content = append(content, p)
		}
	}
	slices.SortFunc(content, comparePairs)
	return content
}
