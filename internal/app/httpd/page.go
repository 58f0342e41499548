package httpd

import (
	"bytes"
	"cmp"
	"embed"
	"html/template"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	"outbox-relay/internal/status"
	"outbox-relay/internal/support/quote"
)

//go:embed assets templates
var files embed.FS

var templates = sync.OnceValue(func() *template.Template {
	return template.Must(template.New("").Funcs(template.FuncMap{
		"number": number, "duration": duration, "size": size, "visible": quote.Terminal, "names": names,
		"unbroken": unbroken,
		"since":    func(t time.Time) string { return duration(time.Since(t).Seconds()) },
	}).ParseFS(files, "templates/*.html"))
})

// page is what the templates show. The server renders all of it; the script only fetches it again.
type page struct {
	Title, Version string
	Process        string // the name of a process with several sources
	State          state
	Trend          trend
	Sources        []source
}

// Topics returns the rows of the topics table: first the stalled topics, then those with the most records.
func (p page) Topics() []topicRow {
	var rows []topicRow
	stalled := map[string]bool{}
	for _, s := range p.Sources {
		for _, t := range cmp.Or(s.Stall, &status.Stall{}).Topics {
			if !t.Recovered {
				stalled[t.Topic] = true
			}
		}
	}
	others := p.Trend
	others.topics = slices.DeleteFunc(slices.Clone(others.topics), func(t topic) bool { return stalled[t.Name] })
	for _, name := range slices.Sorted(maps.Keys(stalled))[:min(len(stalled), mostTopics)] {
		row := topicRow{topic{Name: name}, true}
		if i := slices.IndexFunc(p.Trend.topics, func(t topic) bool { return t.Name == name }); i >= 0 {
			row.topic = p.Trend.topics[i]
		}
		rows = append(rows, row)
	}
	if more := len(stalled) - mostTopics; more > 0 {
		rows = append(rows, topicRow{topic{Name: "and " + number(float64(more)) + " more"}, true})
	}
	for _, t := range others.Topics() {
		rows = append(rows, topicRow{topic: t})
	}
	return rows
}

type topicRow struct {
	topic
	Stalled bool
}

// servePage shows one source, or an overview of several.
func (h *history) servePage(w http.ResponseWriter, r *http.Request) {
	p, trends := page{Title: h.o.Name, Version: h.o.Version, Process: h.o.Name}, h.current()
	statuses := overview(h.o).Sources
	for i, s := range statuses {
		p.Sources = append(p.Sources, source{s, trends[i]})
	}
	if wanted := r.URL.Query().Get("source"); wanted != "" {
		i, err := indexOfSource(h.o, statuses, wanted)
		if err != nil {
			plain(w, http.StatusNotFound, err.Error())
			return
		}
		p.Sources = p.Sources[i : i+1]
	}

	name := "list.html"
	if len(p.Sources) == 1 {
		s := p.Sources[0]
		name, p.Title, p.State, p.Trend = "page.html", s.Name, s.State(), s.Trend
	} else {
		p.State, p.Trend = overallState(p.Sources), combine(trends)
	}
	var b bytes.Buffer
	if err := templates().ExecuteTemplate(&b, name, p); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.Header().Set("Content-Security-Policy", "default-src 'none'; style-src 'self'; script-src 'self'; "+
		"connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'")
	w.Header().Set("Cache-Control", "no-store")
	_, _ = w.Write(b.Bytes()) // the client is gone
}
