package kerberos

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/jcmturner/gokrb5/v8/config"

	"outbox-relay/internal/support/textfile"
)

// This file reads krb5.conf: https://web.mit.edu/kerberos/krb5-latest/doc/admin/conf_files/krb5_conf.html. The parser
// of gokrb5 ignores includes, keeps only the last [realms], and rejects "dns_canonicalize_hostname = fallback".

const maxIncludeDepth = 8

var (
	lineEnd         = regexp.MustCompile(`\r\n?|\n`)
	includeLine     = regexp.MustCompile(`^(include|includedir)\s+([^=\s].*)$`)
	includedName    = regexp.MustCompile(`^([\w-]+|[^.].*\.conf)$`)
	sectionLine     = regexp.MustCompile(`^\[(.*)\]\*?$`)
	trailingComment = regexp.MustCompile(`(^|\s)[#;].*`)
)

func (s Settings) configPaths() []string {
	if s.Config != "" {
		return []string{s.Config}
	}
	return filepath.SplitList(cmp.Or(os.Getenv("KRB5_CONFIG"), "/etc/krb5.conf"))
}

// profile is the part of krb5.conf that finds a KDC.
type profile struct {
	defaults map[string]string
	domains  map[string]string
	kdcs     map[string][]string // by realm
}

func loadConfig(paths []string) (*config.Config, error) {
	p := profile{defaults: map[string]string{}, domains: map[string]string{}, kdcs: map[string][]string{}}
	for _, path := range paths {
		if err := p.readFile(path, 0); err != nil {
			return nil, err
		}
	}

	c := config.New()
	no := []string{"n", "no", "false", "nil", "0", "off"}
	c.LibDefaults.DNSLookupKDC = !slices.Contains(no, strings.ToLower(p.defaults["dns_lookup_kdc"]))
	c.LibDefaults.DefaultRealm = p.defaults["default_realm"]
	c.LibDefaults.DefaultTGSEnctypeIDs = aesTypes
	c.LibDefaults.UDPPreferenceLimit = 1 // only TCP: after a lost datagram, a wrong key would be tried twice
	c.DomainRealm = p.domains
	for _, realm := range slices.Sorted(maps.Keys(p.kdcs)) {
		c.Realms = append(c.Realms, config.Realm{Realm: realm, KDC: p.kdcs[realm]})
	}
	return c, nil
}

func (p profile) readFile(path string, depth int) error {
	if depth > maxIncludeDepth {
		return errors.New("the files include each other")
	}
	text, err := textfile.ReadText(path)
	if err != nil {
		return err
	}

	var within []string // the section, and then the open braces
	var bareKey string  // the last name without a value, whose brace may be on the next line
	for i, line := range lineEnd.Split(string(text), -1) {
		line = strings.TrimSpace(trailingComment.ReplaceAllString(line, ""))
		include, section := includeLine.FindStringSubmatch(line), sectionLine.FindStringSubmatch(line)
		key, value, isRelation := strings.Cut(line, "=")
		key, value = strings.TrimRight(key, " \t*"), strings.TrimSpace(value)

		switch {
		case include != nil && include[1] == "include":
			err = p.readFile(include[2], depth+1)
		case include != nil:
			err = p.readDir(include[2], depth+1)
		case section != nil:
			within = []string{section[1]}
		case line == "", within == nil: // MIT also ignores text before the first section
		case line == "{":
			within = append(within, bareKey)
		case strings.HasPrefix(line, "}") && len(within) > 1:
			within = within[:len(within)-1]
		case !isRelation:
			err = errors.New("expected name = value")
		case value == "":
			bareKey = key
		case value == "{":
			within = append(within, key)
		case strings.HasPrefix(value, "{"):
			err = errors.New("expected a new line after {")
		default:
			p.set(within, key, strings.Trim(value, `"`))
		}
		if err != nil {
			return fmt.Errorf("%s:%d: %w", path, i+1, err)
		}
	}
	return nil
}

func (p profile) readDir(dir string, depth int) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		if entry.IsDir() || !includedName.MatchString(entry.Name()) {
			continue
		}
		if err := p.readFile(filepath.Join(dir, entry.Name()), depth); err != nil {
			return err
		}
	}
	return nil
}

// set records a relation. KDCs add up; otherwise the first value counts.
func (p profile) set(within []string, key, value string) {
	switch section := within[0]; {
	case section == "libdefaults" && len(within) == 1:
		p.defaults[key] = cmp.Or(p.defaults[key], value)
	case section == "domain_realm":
		key = strings.ToLower(key)
		p.domains[key] = cmp.Or(p.domains[key], value)
	case section == "realms" && len(within) == 2 && key == "kdc":
		p.kdcs[within[1]] = append(p.kdcs[within[1]], kdcAddress(value))
	}
}

func kdcAddress(value string) string {
	value = strings.TrimPrefix(value, "tcp/") // Heimdal's form
	if _, _, err := net.SplitHostPort(value); err == nil {
		return value
	}
	return net.JoinHostPort(strings.Trim(value, "[]"), "88")
}
