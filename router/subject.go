package router

import "errors"

const (
	subjectField = "schema.subject"
	maxSubject   = 512
)

var errSubject = errors.New("it must have 1 to 512 bytes, and not be . or .. alone")

func checkSubject(name []byte) error {
	if len(name) == 0 || len(name) > maxSubject || string(name) == "." || string(name) == ".." {
		return errSubject
	}
	return checkAttribute(name)
}

// subject sets rec.Subject.
func (w *writer) subject(rule *boundRule) {
	rec := w.rec
	from := len(rec.buf)
	_, ok := w.render(subjectField, &rule.subject)
	name := rec.buf[from:]
	rec.buf = rec.buf[:from]
	if !ok {
		return
	}
	if rec.Subject, ok = w.router.subjects.lookup(name); ok {
		return
	}
	if err := checkSubject(name); err != nil {
		w.fail(subjectField, noColumn, ReasonInvalidSubject, "the text cannot be a subject", err)
		return
	}
	rec.Subject = w.router.subjects.add(name)
}
