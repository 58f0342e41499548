package config

import (
	"fmt"
	"net"
	"regexp"
	"strconv"
	"strings"
)

// addressKind selects the forms that are allowed besides host:port.
type addressKind int

const (
	brokerAddress addressKind = iota
	mysqlAddress              // may be the absolute path of a Unix socket
	listenAddress             // the host may be empty and the port 0
)

// plainAddresses matches lists of hosts with optional numeric ports. Anything else may be a DSN with a password.
var plainAddresses = regexp.MustCompile(`^(([\w.-]*|\[[0-9a-fA-F:]+\])(:\d{0,5})?(, *|$))*$`)

func (c *collector) addresses(path string, list []string, kind addressKind, what string) {
	if len(list) == 0 {
		c.missing(path, what)
	}
	if c.faulty(path) {
		return
	}
	// The whole list decides: a comma in a password splits it over several elements.
	plain := plainAddresses.MatchString(strings.Join(list, ","))
	for i, address := range list {
		at := fmt.Sprintf("%s[%d]", path, i)
		if _, listed := c.origins[at]; !listed {
			at = path
		}
		shown := hiddenValue
		if plain {
			shown = strconv.Quote(address)
		}
		problem, hint := addressProblem(address, kind)
		c.check(problem == "", at, hint, "%s %s", shown, problem)
	}
}

// addressProblem returns empty strings for a valid address.
func addressProblem(address string, kind addressKind) (problem, hint string) {
	if kind == mysqlAddress && isSocket(address) {
		return "", ""
	}
	if kind == mysqlAddress && strings.ContainsAny(address, "/@=;?") {
		return "is neither host:port nor a URL", "write mysql://USER@HOST:PORT, or host:port alone"
	}
	if strings.ContainsAny(address, "/@=;?") {
		return "is not host:port", "write host:port alone, without scheme, user or path"
	}
	if strings.Contains(address, ",") {
		return "contains a comma", "write one address"
	}
	host, port, err := net.SplitHostPort(address)
	if err != nil || strings.Contains(host, " ") {
		return "is not host:port", "write host:port, an IPv6 address in brackets"
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 && kind != listenAddress {
		return "has no valid port", "use 1 to 65535"
	}
	if host == "" && kind != listenAddress {
		return "has no host", "write host:port"
	}
	return "", ""
}

const hiddenValue = "the value (hidden, it may contain a password)"

var (
	defaultPorts = map[addressKind]string{brokerAddress: "9092", mysqlAddress: "3306", listenAddress: "9733"}
	bareHost     = regexp.MustCompile(`^[\w.-]*[A-Za-z][\w.-]*$`)
	brokerScheme = regexp.MustCompile(`(?i)^(plaintext|ssl|sasl[_-]plaintext|sasl[_-]ssl|kafka\+ssl|kafka|tcp)://(.*?)/?$`)
	// notHost matches words that were meant as a switch, and relative paths of sockets.
	notHost = regexp.MustCompile(`(?i)^(off|no|none|false|disabled|on|yes|true|.*\.sock)$`)
)

func isSocket(address string) bool {
	return strings.HasPrefix(address, "/") && !strings.HasPrefix(address, "//")
}

// withPort adds the default port to a host name or IP address. Other text is left for addressProblem.
func withPort(address string, kind addressKind) string {
	if notHost.MatchString(address) {
		return address
	}
	if host := strings.Trim(address, "[]"); bareHost.MatchString(address) || net.ParseIP(host) != nil {
		return net.JoinHostPort(host, defaultPorts[kind])
	}
	return address
}

// splitHosts cuts a comma-separated list and adds default ports.
func splitHosts(text string, kind addressKind) (addresses []string) {
	if isSocket(text) {
		return []string{text}
	}
	for one := range strings.SplitSeq(strings.TrimRight(text, ", \n"), ",") {
		addresses = append(addresses, withPort(strings.TrimSpace(one), kind))
	}
	return addresses
}

// completeAddresses reduces all accepted forms of addresses to host:port.
func (c *collector) completeAddresses(cfg *Config) {
	for _, l := range cfg.mysqlLogins() {
		c.completeMySQL(l)
	}
	var brokers []string
	for _, text := range cfg.Kafka.Brokers {
		for _, broker := range splitHosts(text, brokerAddress) {
			if m := brokerScheme.FindStringSubmatch(broker); m != nil {
				c.scheme(strings.ToUpper(m[1]), &cfg.Kafka)
				broker = withPort(m[2], brokerAddress)
			}
			brokers = append(brokers, broker)
		}
	}
	cfg.Kafka.Brokers = brokers
	if _, err := strconv.ParseUint(cfg.HTTP.Address, 10, 16); err == nil {
		cfg.HTTP.Address = ":" + cfg.HTTP.Address
	}
	cfg.HTTP.Address = withPort(cfg.HTTP.Address, listenAddress)
}

// scheme checks that a broker's scheme agrees with the settings. It never changes them.
func (c *collector) scheme(scheme string, k *Kafka) {
	const path, contradicts = "kafka.brokers", "%s:// contradicts kafka.tls.mode %s"
	if k.TLS.Mode == TLSDisabled {
		c.check(!strings.HasSuffix(scheme, "SSL"), path, "set kafka.tls.mode to verify-identity",
			contradicts, scheme, k.TLS.Mode)
	} else {
		c.check(!strings.HasSuffix(scheme, "PLAINTEXT"), path, "name a TLS listener, or set kafka.tls.mode to disabled",
			contradicts, scheme, k.TLS.Mode)
	}
	c.check(!strings.HasPrefix(scheme, "SASL") || k.SASL.Mechanism != "", path, "set kafka.sasl",
		"%s:// needs a login", scheme)
}
