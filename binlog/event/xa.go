package event

import (
	"bytes"
	"encoding/hex"
	"fmt"
)

// XABranch identifies a branch of an XA transaction. It is comparable: an XA_PREPARE event and an XA statement about
// the same branch yield equal values.
type XABranch struct {
	FormatID     uint32
	GTRID, BQUAL string // raw bytes, up to 64 each
}

// String returns the form of the server's own statements: X'gtrid',X'bqual',format.
func (x XABranch) String() string { return fmt.Sprintf("X'%x',X'%x',%d", x.GTRID, x.BQUAL, x.FormatID) }

// maxXAPart is the longest gtrid or bqual in bytes.
const maxXAPart = 64

// XAPrepare ends the rows of an XA branch.
type XAPrepare struct {
	// OnePhase: this is the commit of the transaction. Otherwise it is only prepared, and a later transaction
	// commits it or rolls it back.
	OnePhase bool
	Branch   XABranch
}

// ParseXAPrepare reads an XA_PREPARE:
//
//	0 u8 one phase · 1 u32 format id · 5 u32 gtrid length · 9 u32 bqual length · 13 gtrid · bqual
func ParseXAPrepare(b []byte) (XAPrepare, error) {
	c := cursor{b: b}
	p := XAPrepare{OnePhase: c.u8() != 0}
	p.Branch.FormatID = c.u32()
	gtrid, bqual := c.u32(), c.u32()
	if gtrid > maxXAPart || bqual > maxXAPart {
		return XAPrepare{}, malformed(TypeXAPrepare, "gtrid of %d bytes, bqual of %d", gtrid, bqual)
	}
	p.Branch.GTRID = string(c.bytes(uint64(gtrid)))
	p.Branch.BQUAL = string(c.bytes(uint64(bqual)))
	if c.bad {
		return XAPrepare{}, malformed(TypeXAPrepare, "cut off")
	}
	return p, nil
}

// XAVerb is what an XA statement does.
type XAVerb uint8

const (
	XAStart XAVerb = iota + 1
	XAEnd
	XACommit
	XARollback
)

// XAStatement is an XA statement in the text of a QUERY.
type XAStatement struct {
	Verb     XAVerb
	OnePhase bool // XA COMMIT … ONE PHASE
	Branch   XABranch
}

var xaVerbs = [...]struct {
	word string
	verb XAVerb
}{{"START", XAStart}, {"BEGIN", XAStart}, {"END", XAEnd}, {"COMMIT", XACommit}, {"ROLLBACK", XARollback}}

// ParseXAStatement reads `XA START|END|COMMIT|ROLLBACK X'gtrid',X'bqual',format [ONE PHASE]`, as the server writes it.
// It accepts any case, white space between the parts, and an omitted format (1) or bqual (empty).
func ParseXAStatement(text []byte) (XAStatement, error) {
	p := xaParser{b: text}
	var s XAStatement
	if !p.word("XA") {
		return s, p.malformed("is not an XA statement")
	}
	for _, v := range xaVerbs {
		if p.word(v.word) {
			s.Verb = v.verb
			break
		}
	}
	if s.Verb == 0 {
		return s, p.malformed("has an unknown verb")
	}
	var ok bool
	s.Branch.FormatID = 1
	s.Branch.GTRID, ok = p.hex()
	if ok && p.byte(',') {
		s.Branch.BQUAL, ok = p.hex()
		if ok && p.byte(',') {
			s.Branch.FormatID, ok = p.number()
		}
	}
	if !ok {
		return s, p.malformed("has no valid branch")
	}
	if s.Verb == XACommit && p.word("ONE") {
		s.OnePhase = p.word("PHASE")
		if !s.OnePhase {
			return s, p.malformed("ends in ONE without PHASE")
		}
	}
	p.skipSpace()
	if p.at < len(p.b) {
		return s, p.malformed("has text after the branch")
	}
	return s, nil
}

type xaParser struct {
	b  []byte
	at int
}

func (p *xaParser) malformed(what string) error {
	const limit = 200
	return malformed(TypeQuery, "%q %s", p.b[:min(len(p.b), limit)], what)
}

func (p *xaParser) skipSpace() {
	for p.at < len(p.b) && (p.b[p.at] == ' ' || p.b[p.at] == '\t' || p.b[p.at] == '\n' || p.b[p.at] == '\r') {
		p.at++
	}
}

// word consumes w, which is in upper case, if white space or the end follows it.
func (p *xaParser) word(w string) bool {
	p.skipSpace()
	rest := p.b[p.at:]
	if !foldPrefix(rest, w) {
		return false
	}
	if len(rest) > len(w) && rest[len(w)] != ' ' && rest[len(w)] != '\t' && rest[len(w)] != '\n' && rest[len(w)] != '\r' {
		return false
	}
	p.at += len(w)
	return true
}

func (p *xaParser) byte(c byte) bool {
	p.skipSpace()
	if p.at < len(p.b) && p.b[p.at] == c {
		p.at++
		return true
	}
	return false
}

// hex reads X'…' of up to 64 bytes.
func (p *xaParser) hex() (string, bool) {
	p.skipSpace()
	if !foldPrefix(p.b[p.at:], "X'") {
		return "", false
	}
	digits, _, closed := bytes.Cut(p.b[p.at+2:], []byte("'"))
	var out [maxXAPart]byte
	if !closed || len(digits) > 2*len(out) {
		return "", false
	}
	n, err := hex.Decode(out[:], digits)
	if err != nil {
		return "", false
	}
	p.at += len(digits) + 3
	return string(out[:n]), true
}

// number reads a decimal u32.
func (p *xaParser) number() (uint32, bool) {
	p.skipSpace()
	var v uint64
	from := p.at
	for ; p.at < len(p.b) && p.b[p.at] >= '0' && p.b[p.at] <= '9'; p.at++ {
		v = v*10 + uint64(p.b[p.at]-'0')
		if v > 1<<32-1 {
			return 0, false
		}
	}
	return uint32(v), p.at > from
}
