package watch

import (
	"slices"
	"strings"
)

const maxRoutes = 10_000

// routes learns which topics get the rows with each value of the column that seems to choose the topic. Route 0 stands
// for any row that it does not know.
type routes struct {
	numbers map[string]uint64
	list    []route
	// mixed is set once a topic has rows of two routes. Then the column does not choose the topic alone.
	mixed bool
	owner map[*topic]uint64
}

type route struct {
	value  string
	topics []*topic
}

func newRoutes() *routes {
	return &routes{numbers: map[string]uint64{}, list: []route{{}}, owner: map[*topic]uint64{}}
}

func (r *routes) number(value []byte) uint64 {
	n, known := r.numbers[string(value)]
	if !known && len(value) > 0 && len(value) <= maxIDBytes && len(r.list) < maxRoutes {
		n = uint64(len(r.list))
		r.numbers[string(value)] = n
		r.list = append(r.list, route{value: string(value)})
	}
	return n
}

func (r *routes) learn(n uint64, t *topic) {
	if n == 0 || slices.Contains(r.list[n].topics, t) {
		return
	}
	r.list[n].topics = append(r.list[n].topics, t)
	r.mixed = r.mixed || r.owner[t] != 0
	r.owner[t] = n
}

// topicsOf returns those of all topics that may have a route's rows. There are none if its topic seems not to be among
// them.
func (r *routes) topicsOf(n uint64, all []*topic) []*topic {
	switch own := r.list[n]; {
	case len(own.topics) > 0:
		return own.topics
	case n == 0, r.mixed, len(r.owner) == 0:
		return all
	default:
		return slices.DeleteFunc(slices.Clone(all), func(t *topic) bool {
			return !strings.Contains(strings.ToLower(t.name), strings.ToLower(own.value))
		})
	}
}

// forget drops what was learned.
func (r *routes) forget() {
	for i := range r.list {
		r.list[i].topics = nil
	}
	r.mixed = false
	clear(r.owner)
}
