package fromdebezium

import (
	"regexp"
	"strings"
)

var (
	// placeholder matches the references of Connect's providers, and those that a shell or a template was to fill in.
	placeholder = regexp.MustCompile(`\$\{[^}]*\}|\{\{.*?\}\}|\$\(\w+\)|^\$[A-Z]\w+$|^<[\w .-]+>$`)
	// fromEnvironment matches those that name an environment variable, with the name and a default.
	fromEnvironment = regexp.MustCompile(`^\$(?:\{(?:env|strimzienv)::?(\w+)|[{(]?([A-Z][A-Z0-9_]*))(:-[^{}]*)?[})]?$`)
	fromDirectory   = regexp.MustCompile(`^\$\{(?:dir|directory|strimzidir):(/[^:}]*):([^:}]+)\}$`)
	notInVariable   = regexp.MustCompile(`\W+`)
	groupReference  = regexp.MustCompile(`^\$\{[A-Za-z][A-Za-z0-9]*\}$`)
	trailingComment = regexp.MustCompile(`[\s\pZ]#[^"']*$`)
)

// use marks a setting as translated. Properties have no trailing comments, so Connect would take one for the value.
func (t *translator) use(key string) {
	t.used[key] = true
	if trailingComment.MatchString(t.in[key]) {
		t.lose(key, "the # and what follows are part of its value: move the comment to a line of its own")
	}
}

// get returns a setting whose value the translation depends on, so a placeholder in it is a loss.
func (t *translator) get(key string) string {
	t.use(key)
	if placeholder.MatchString(t.in[key]) {
		t.lose(key, "the translation depends on this placeholder: replace it with its value and translate again")
	}
	return t.in[key]
}

// word is get for a switch or a choice, whose case Connect ignores.
func (t *translator) word(key string) string { return strings.ToLower(t.get(key)) }

// text returns a setting that is copied, with placeholders as the relay's references.
func (t *translator) text(key string) string { return t.references(key, t.in[key], "") }

// references rewrites the placeholders in a value of key, except those that name a group of regex. One that the relay
// cannot resolve is a loss, and becomes a variable, so that the relay refuses to start without a value.
func (t *translator) references(key, value, regex string) string {
	t.use(key)
	resolved := true
	value = placeholder.ReplaceAllStringFunc(value, func(p string) string {
		if strings.Contains(regex, "(?<"+strings.Trim(p, "${}")+">") {
			return p
		}
		if m := fromEnvironment.FindStringSubmatch(p); m != nil {
			return "${env:" + m[1] + m[2] + m[3] + "}"
		}
		if regex != "" && groupReference.MatchString(p) {
			t.lose(key, "route.topic.regex has no group named %s; the default group is routedByValue", p[2:len(p)-1])
			return p
		}
		resolved = false
		return p
	})
	if resolved {
		return value
	}
	name := strings.ToUpper(notInVariable.ReplaceAllString(key, "_"))
	t.lose(key, "the relay cannot resolve its placeholder: write the value, or set the environment variable %s", name)
	return "${env:" + name + "}"
}

// secret writes a reference to a password under an indented name. The password itself is never copied.
func (t *translator) secret(name, key, value, file string) {
	t.used[key] = true
	if m := fromEnvironment.FindStringSubmatch(value); m != nil && strings.HasPrefix(value, "${") {
		t.set(name, "${env:"+m[1]+m[2]+"}")
		return
	}
	if m := fromDirectory.FindStringSubmatch(value); m != nil {
		t.set(name+"_file", m[1]+"/"+m[2])
		return
	}
	file = "/run/secrets/outbox-relay-" + file
	t.line("%s_file: %s   # the password was not copied", name, file)
	if strings.HasPrefix(value, "${") {
		t.lose(key, "the relay cannot resolve its placeholder: put the password into %s", file)
	} else {
		t.note("put the password of " + key + " into " + file)
	}
}
