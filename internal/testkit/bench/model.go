package main

import "math"

// model is the relay's processor time per row as a sum of what a row is made of, fitted to measured backlogs.
type model struct {
	parts []parts
	costs []float64 // µs per row
}

// The parts of a row's cost. Each is a number per outbox row.
const (
	partRow         = iota // 1
	partPayload            // kB of JSON
	partTransaction        // transactions, 1 for a row that is alone in its own
	partForeign            // foreign rows
	modelParts
)

// parts are how much of each part a row has, or what one of each costs.
type parts [modelParts]float64

// partsOf says what a row of a workload is made of.
func partsOf(w workload) parts {
	return parts{1, float64(w.JSON) / 1000, 1 / float64(w.PerTx), float64(w.Foreign) / float64(w.PerTx)}
}

func (m *model) add(w workload, cost float64) {
	m.parts, m.costs = append(m.parts, partsOf(w)), append(m.costs, cost)
}

// fit gives µs for each part, so that the squares of the relative errors are least, and the largest such error. NaN without enough different backlogs.
func (m *model) fit() (price parts, worst float64) {
	// Normal equations of the rows divided by their cost, whose right side is 1, solved by elimination.
	var a [modelParts][modelParts + 1]float64
	for n, row := range m.parts {
		for i := range modelParts {
			for j := range modelParts {
				a[i][j] += row[i] * row[j] / m.costs[n] / m.costs[n]
			}
			a[i][modelParts] += row[i] / m.costs[n]
		}
	}
	for i := range modelParts {
		for j := i + 1; j < modelParts; j++ {
			factor := a[j][i] / a[i][i]
			for k := i; k <= modelParts; k++ {
				a[j][k] -= factor * a[i][k]
			}
		}
	}
	for i := modelParts - 1; i >= 0; i-- {
		price[i] = a[i][modelParts]
		for j := i + 1; j < modelParts; j++ {
			price[i] -= a[i][j] * price[j]
		}
		price[i] /= a[i][i]
	}
	for n, row := range m.parts {
		worst = max(worst, math.Abs(price.times(row)/m.costs[n]-1))
	}
	return price, worst
}

func (p parts) times(row parts) (sum float64) {
	for i := range p {
		sum += p[i] * row[i]
	}
	return sum
}

// table shows the prices.
func (m *model) table() *table {
	t := &table{Name: "scale-model", Contestants: []string{"relay"}}
	t.About = "the relay's CPU time per row, fitted to backlogs that vary payload, transaction size and unwatched rows"
	price, worst := m.fit()
	for i, name := range []string{"µs per row", "µs per kB of JSON", "µs per transaction", "µs per unwatched row"} {
		t.add(name, 2, func(string) []float64 { return []float64{price[i]} })
	}
	t.add("Largest model error, %", 0, func(string) []float64 { return []float64{worst * 100} })
	return t
}
