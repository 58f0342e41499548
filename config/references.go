package config

import (
	"regexp"
	"strings"
)

var (
	// reference matches the escape $${env:, ${env:NAME}, ${env:NAME:-default}, or the start of a malformed one.
	reference = regexp.MustCompile(`\$\$\{env:|\$\{env:(?:([\w.-]+)(:-[^{}]*)?\})?`)
	// otherReference matches the placeholders of shells, Compose, Spring, Kafka Connect and Kubernetes.
	otherReference = regexp.MustCompile(`\$\{([A-Za-z_][\w.]*)(?:[:?-][^}]*)?\}|^\$\(?[A-Z][A-Z0-9]*_[A-Z0-9_]+\)?$`)
)

// expand replaces references to environment variables, once. Values from the environment are always literal.
func (c *collector) expand(text, path string) string {
	if !strings.Contains(text, "$") || strings.HasPrefix(origin(c.origins, path), "environment ") {
		return text
	}
	c.warnOfOtherReference(text, path)
	return reference.ReplaceAllStringFunc(text, func(match string) string {
		if strings.HasPrefix(match, "$$") {
			return match[1:]
		}
		parts := reference.FindStringSubmatch(match)
		name, fallback := parts[1], parts[2]
		value, set := c.env[name]
		switch {
		case name == "":
			c.add(path, "write ${env:NAME} or ${env:NAME:-default}, or $${env: for the text itself",
				"has a malformed reference")
		case value == "" && fallback != "":
			return strings.TrimPrefix(fallback, ":-")
		case !set:
			c.add(path, "set it, or write ${env:"+name+":-default}", "the environment variable %s is not set", name)
		case c.visit(value):
			return value
		}
		return match
	})
}

func (c *collector) warnOfOtherReference(text, path string) {
	for _, m := range otherReference.FindAllStringSubmatch(text, -1) {
		name := m[1]
		// In a rule, ${name} is a group of a regular expression, or a dollar sign before a column.
		inTemplate := inRules.MatchString(path) && !strings.HasSuffix(path, ".table")
		if name == "env" || inTemplate && name != strings.ToUpper(name) {
			continue
		}
		partOfSecret := strings.HasSuffix(path, "password") && m[0] != text
		if name == "" || name == "file" || name == "ENV" || partOfSecret {
			name = "NAME"
		}
		c.warn(path, "to read an environment variable, write ${env:"+name+"}", "the placeholder is used literally")
		return
	}
}
