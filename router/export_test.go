package router

// CanonicalTemplate gives the canonical text of a template and its column names.
func CanonicalTemplate(text string) (canonical string, columns []string, err error) {
	t, err := parseTemplate(text)
	for _, p := range t.parts {
		if p.column != "" {
			columns = append(columns, p.column)
		}
	}
	return t.String(), columns, err
}

// KeptTopics gives the number of topic names that r keeps.
func KeptTopics(r *Router) int { return len(r.topics.known) }

// BufferSize gives the bytes that rec holds for itself.
func BufferSize(rec *Record) int { return cap(rec.buf) + cap(rec.value) + cap(rec.scratch) }

// SharedByRules gives the most columns that r has parsed for one row, and the references that the last row could test.
func SharedByRules(r *Router) (documents, references int) { return len(r.documents), len(r.tested) }
