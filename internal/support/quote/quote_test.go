package quote_test

import (
	"os/exec"
	"testing"

	"outbox-relay/internal/support/quote"
)

func TestTerminal(t *testing.T) {
	for in, want := range map[string]string{
		`größe "注文" a\b`:   `größe "注文" a\b`,
		"a\x1b[2J\nb\r":    `a\x1b[2J\nb\r`,
		"\u009b\u202e\xff": `\u009b\u202e\xff`,
	} {
		if got := quote.Terminal(in); got != want {
			t.Errorf("Terminal(%q) = %s, want %s", in, got, want)
		}
	}
}

func TestShellReadsBackOneWord(t *testing.T) {
	for _, in := range []string{"", "/a/b", "My Data; x", "o'brien", "$(echo x)`echo y`*", "~", "#1", "a\n1'\\\x1b\xff"} {
		word := quote.Shell(in)
		out, err := exec.Command("bash", "-c", "printf '[%s]' "+word).Output()
		if err != nil || string(out) != "["+in+"]" || quote.Terminal(word) != word {
			t.Errorf("Shell(%q) = %q, read back as %q: %v", in, word, out, err)
		}
	}
}

func TestSQL(t *testing.T) {
	if got, want := quote.SQL("o'brien\\\n"), `'o''brien\\\n'`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
