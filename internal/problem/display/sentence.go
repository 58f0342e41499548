package display

import (
	"regexp"
	"strings"

	"outbox-relay/internal/problem"
	"outbox-relay/internal/support/quote"
)

// The texts of a problem are written like Go errors, in lower case and without a full stop, because they are also
// joined into errors and into the one-line fields of /status. This file turns them into sentences for people, without
// changing anything that a reader might copy. For example, "the topic does not exist" becomes "The topic does not
// exist.", but "kafka.brokers is wrong" keeps its lower-case k.

// plainFirstWord matches an ordinary lower-case word at the start of a text. It does not match an identifier such as
// kafka.brokers, binlog_format, tables[0] or outbox-relay.
var plainFirstWord = regexp.MustCompile(`^[a-z]+(?:'s)?(?:[.,:;]? |$)`)

// copiedLastWord matches a path, a flag or an assignment at the end of a text. No full stop is added there, because a
// reader would copy the full stop along with the word.
var copiedLastWord = regexp.MustCompile(`(?:[/=@]| -)\S*$`)

// Sentence returns text with a capital letter and a full stop, except where that would change an identifier.
func Sentence(text string) string {
	text = capitalized(text)
	if text == "" || strings.ContainsAny(text[len(text)-1:], ".:;?!") || copiedLastWord.MatchString(text) {
		return text
	}
	return text + "."
}

// capitalized returns text with a capital first letter, unless text starts with an identifier or with a setting such as
// "action: delete".
func capitalized(text string) string {
	word := plainFirstWord.FindString(text)
	if word == "" || strings.HasSuffix(word, ": ") && quote.InSetting(text, len(word)-1) {
		return text
	}
	return strings.ToUpper(text[:1]) + text[1:]
}

// Instruction returns the text of a step as a sentence, which ends with a colon if a command follows.
func Instruction(step problem.Step) string {
	if step.Command == "" {
		return Sentence(step.Text)
	}
	return capitalized(step.Text) + ":"
}

// Effects returns the sentences to show as the effects of p. The first two say what is still being published and
// whether data is at risk, and p.Effects follow. list is the list that contains p.
func Effects(p problem.Problem, list []problem.Problem) []string {
	effects := p.Impact(list)
	for _, effect := range p.Effects {
		effects = append(effects, Sentence(effect))
	}
	return effects
}
