package schemaregistry

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf16"

	"github.com/santhosh-tekuri/jsonschema/v6"
)

const (
	maxRepeat  = 1000 // of RE2, also for the product of nested counts
	maxPattern = 256 << 10
)

var (
	unicodeEscape = regexp.MustCompile(`(?s)\\u([dD][89abAB]\w\w)\\u(\w{4})|\\u(\w{4})|\\u\{(\w+)\}|\\c([A-Za-z])|\\.`)
	patternToken  = regexp.MustCompile(`(?s)\{(\d{1,9})(,?)(\d{0,9})\}\??|\\[pPx]\{[^}]*\}|\\[pP].|\\x..|\\.|` +
		`\[(?:\\.|[^\]\\])*\]|.`)
	errLongPattern = errors.New("its repetitions are too large")
)

// compilePattern compiles a regular expression of JSON Schema, which has escapes and counts that RE2 lacks.
func compilePattern(pattern string) (jsonschema.Regexp, error) {
	re, err := regexp.Compile(pattern)
	if err == nil {
		return re, nil
	}
	pattern = unicodeEscape.ReplaceAllStringFunc(pattern, translateEscape)
	for _, most := range []int{maxRepeat, 1} {
		var translated string
		if translated, err = splitRepeats(pattern, most); err != nil {
			break
		}
		if re, err = regexp.Compile(translated); err == nil {
			return re, nil
		}
	}
	return nil, fmt.Errorf("%w; lookahead, lookbehind and backreferences are not supported", err)
}

func translateEscape(escape string) string {
	switch m := unicodeEscape.FindStringSubmatch(escape); {
	case m[1] != "":
		high, _ := strconv.ParseUint(m[1], 16, 16)
		low, _ := strconv.ParseUint(m[2], 16, 16)
		return fmt.Sprintf(`\x{%x}`, utf16.DecodeRune(rune(high), rune(low)))
	case m[3]+m[4] != "":
		return `\x{` + m[3] + m[4] + `}`
	case m[5] != "":
		return fmt.Sprintf(`\x{%x}`, m[5][0]%32)
	}
	return escape
}

// splitRepeats writes x{0,2500} as x{0,1000}x{0,1000}x{0,500}, if most is 1000.
func splitRepeats(pattern string, most int) (string, error) {
	var out []byte
	var groups []int // where the open ones start in out
	operand := 0     // where the last one starts
	for _, m := range patternToken.FindAllStringSubmatch(pattern, -1) {
		if m[1] == "" {
			operand = len(out)
			if m[0] == "(" {
				groups = append(groups, operand)
			} else if last := len(groups) - 1; m[0] == ")" && last >= 0 {
				operand, groups = groups[last], groups[:last]
			}
			out = append(out, strings.Replace(m[0], "[^]", `[\s\S]`, 1)...)
			continue
		}
		low, _ := strconv.Atoi(m[1])
		high, _ := strconv.Atoi(m[3])
		x := string(out[operand:])
		out = out[:operand]
		for high = max(high, low); high > 0; low, high = max(low-most, 0), high-most {
			out = fmt.Appendf(out, "%s{%d,%d}", x, min(low, most), min(high, most))
			if len(out) > maxPattern {
				return "", errLongPattern
			}
		}
		if m[2] != "" && m[3] == "" {
			out = append(out, x+"*"...)
		}
	}
	return string(out), nil
}
