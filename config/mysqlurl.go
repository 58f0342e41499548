package config

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// mysqlURL is what a connection string says. The database and driver options that are not about TLS do not matter here.
type mysqlURL struct {
	addresses      []string
	user, password string
	tls            TLS
}

var (
	// urlForm captures the account, hosts and options. net/url cannot parse JDBC's schemes and lists of hosts.
	urlForm = regexp.MustCompile(`(?i)^(?:jdbc:)?(?:mysql2?|mariadb|tcp)(?:[+:]\w+)?://` +
		`(?:([^/?]*)@)?([^/?@]*)(?:/[^?@]*)?(?:\?([\w.-]+=.*)?)?$`)
	// dsnForm captures the same parts of a DSN of Go's MySQL driver, whose account is not percent-encoded.
	dsnForm = regexp.MustCompile(`^(?:mysql://)?(?:(.*)@)?(?:tcp|unix)\(([^()]*)\)(?:/[^?]*)?(?:\?(.*))?$`)

	errURLEncoding = errors.New("is not a valid MySQL URL")
)

// parseMySQLURL returns nil for text that is neither a URL nor a DSN. Its errors never quote the text.
func parseMySQLURL(text string) (*mysqlURL, error) {
	var u mysqlURL
	parts := dsnForm.FindStringSubmatch(text)
	if parts != nil {
		u.user, u.password, _ = strings.Cut(parts[1], ":")
	} else if parts = urlForm.FindStringSubmatch(text); parts != nil {
		user, password, _ := strings.Cut(parts[1], ":")
		var userErr, passwordErr error
		u.user, userErr = url.PathUnescape(user)
		u.password, passwordErr = url.PathUnescape(password)
		if userErr != nil || passwordErr != nil || strings.Contains(strings.ToLower(text), "+srv:") {
			return nil, errURLEncoding
		}
	} else if strings.Contains(text, "://") && !isSocket(text) {
		return nil, errURLEncoding
	} else {
		return nil, nil
	}
	query, err := url.ParseQuery(parts[3])
	if err != nil {
		return nil, errURLEncoding
	}
	options := map[string]string{}
	for name := range query {
		options[folded(name)] = query.Get(name)
	}
	u.addresses = splitHosts(cmp.Or(options["socket"], options["unixsocket"], parts[2]), mysqlAddress)
	u.user = cmp.Or(u.user, options["user"])
	u.password = cmp.Or(u.password, options["password"])
	u.tls, err = urlTLS(options)
	return &u, err
}

// urlTLS reads the TLS options of common drivers. It refuses unknown ones, since ignoring them could weaken security.
func urlTLS(options map[string]string) (TLS, error) {
	take := func(name string) string {
		defer delete(options, name)
		return options[name]
	}
	t := TLS{CA: take("sslca"), Cert: take("sslcert"), Key: take("sslkey")}
	mode := folded(cmp.Or(take("sslmode"), take("tls"), take("ssl")))
	if accept := folded(take("sslaccept")); accept != "" { // Prisma's, where sslcert is the CA
		mode = accept
		t.CA = cmp.Or(t.CA, t.Cert)
		t.Cert = ""
	}
	isOn := func(name string) bool { return booleans[folded(take(name))] }
	use, require, identity := folded(take("usessl")), isOn("requiressl"), isOn("sslverifyidentity")
	verify := cmp.Or(isOn("verifyservercertificate"), isOn("sslverifycert"), t.CA != "")
	unknown := errors.New("has a TLS option that the relay does not know")
	switch on, isSwitch := booleans[mode]; {
	case on, identity, mode == "strict", mode == `{"rejectunauthorized":true}`:
		t.Mode = TLSVerifyIdentity
	case isSwitch, mode == "" && (use == "false" || use == "no"):
		t.Mode = TLSDisabled
	case mode == "skipverify", mode == "trust", mode == "acceptinvalidcerts", mode == `{"rejectunauthorized":false}`:
		t.Mode = TLSRequired
	case mode != "":
		modes := []string{TLSDisabled, TLSPreferred, TLSRequired, TLSVerifyCA, TLSVerifyIdentity}
		t.Mode = canonical(mode, modes)
		if !slices.Contains(modes, t.Mode) {
			return t, unknown
		}
	case verify:
		t.Mode = TLSVerifyCA
	case require, use != "":
		t.Mode = TLSRequired
	}
	for name := range options {
		if strings.Contains(name, "ssl") || strings.HasPrefix(name, "tls") || strings.Contains(name, "certificate") {
			return t, unknown
		}
	}
	return t, nil
}

// mysqlLogin points to the keys of a section that reaches a MySQL server.
type mysqlLogin struct {
	path      string
	addresses *[]string
	user      *string
	password  *Secret
	tls       *TLS
	auth      string
	aws       AWS
}

func (c *Config) mysqlLogins() []mysqlLogin {
	of := func(path string, s *Source) mysqlLogin {
		return mysqlLogin{path, &s.Addresses, &s.User, &s.Password, &s.TLS, s.Auth, s.AWS}
	}
	k := &c.Checkpoint
	all := []mysqlLogin{{"checkpoint", &k.Addresses, &k.User, &k.Password, &k.TLS, k.Auth, k.AWS}}
	if len(c.Sources) == 0 {
		all = append(all, of("source", &c.Source))
	}
	for i := range c.Sources {
		all = append(all, of(fmt.Sprintf("sources[%d]", i), &c.Sources[i].Source))
	}
	return all
}

// completeMySQL reduces the addresses to host:port, and moves what else they say to the keys for it.
func (c *collector) completeMySQL(l mysqlLogin) {
	var addresses []string
	at := l.path + ".address"
	for _, text := range *l.addresses {
		switch u, err := parseMySQLURL(strings.TrimSpace(text)); {
		case err != nil:
			c.check(false, at, "write one mysql://user:password@host:port per list element, percent-encoded, "+
				"and put TLS settings under tls", "%s %v", hiddenValue, err)
			return
		case u == nil:
			addresses = append(addresses, splitHosts(text, mysqlAddress)...)
		default:
			for _, address := range u.addresses { // a piece of a password may have been read as a host
				problem, hint := addressProblem(address, mysqlAddress)
				c.check(problem == "", at, hint, "%s %s", hiddenValue, problem)
			}
			addresses = append(addresses, u.addresses...)
			c.adopt(l, u)
		}
	}
	*l.addresses = addresses
}

// adopt copies the account and TLS options of a URL. Like keys, they override what the entries of sources share,
// except that a shared TLS mode must agree.
func (c *collector) adopt(l mysqlLogin, u *mysqlURL) {
	at := l.path + ".address"
	written := func(key string) bool {
		return c.origins[l.path+"."+key] != "" ||
			key == "tls.mode" && below(l.path, "sources") && c.origins["source."+key] != ""
	}
	if u.tls.Mode == TLSRequired && (l.tls.Mode == TLSVerifyCA || l.tls.Mode == TLSVerifyIdentity) {
		u.tls.Mode = ""
	}
	if u.password != "" && !written("password_file") && !written("password_command") {
		l.password.File, l.password.Command = "", nil
	}
	for _, part := range []struct {
		key, value string
		target     *string
	}{
		{"user", u.user, l.user}, {"password", u.password, &l.password.Value}, {"tls.mode", u.tls.Mode, &l.tls.Mode},
		{"tls.ca", u.tls.CA, &l.tls.CA}, {"tls.cert", u.tls.Cert, &l.tls.Cert}, {"tls.key", u.tls.Key, &l.tls.Key},
	} {
		if part.value == "" {
			continue
		}
		c.check(!written(part.key) || *part.target == "" || *part.target == part.value, at, "set it in one place",
			"contradicts %s.%s", l.path, part.key)
		*part.target, c.origins[l.path+"."+part.key] = part.value, origin(c.origins, at)
	}
}
