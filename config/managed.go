package config

import (
	"maps"
	"net"
	"net/url"
	"regexp"
	"slices"
)

// Logins with AWS credentials.
const (
	AuthAWSIAM      = "aws-iam"     // a value of Source.Auth and Checkpoint.Auth
	MechanismMSKIAM = "aws-msk-iam" // a value of SASL.Mechanism
)

// AWS selects the credentials that sign an IAM login. They come from the AWS SDK's default chain.
type AWS struct {
	// Region defaults to the one in the server's host name, else to the SDK's.
	Region string `yaml:"region"`
	// Profile names a profile of the shared AWS configuration.
	Profile string `yaml:"profile"`
}

// OAuth holds the settings of the oauthbearer mechanism.
type OAuth struct {
	// TokenURL enables the client credentials grant. SASL.User and SASL.Password are then the client's ID and secret.
	TokenURL string `yaml:"token_url,omitempty"`
	// TokenCA is a PEM file that verifies the token endpoint; empty means the system's roots.
	TokenCA string   `yaml:"token_ca,omitempty"`
	Scopes  []string `yaml:"scopes,omitempty"`
	// TokenParameters are further fields of the token request, such as audience.
	TokenParameters map[string]string `yaml:"token_parameters,omitempty"`
	// Extensions are sent to the broker or the Schema Registry with the token.
	Extensions map[string]string `yaml:"extensions,omitempty"`
}

// masked hides the token parameters that may be credentials, such as client_assertion.
func (o OAuth) masked() OAuth {
	o.TokenParameters = maps.Clone(o.TokenParameters)
	for name := range o.TokenParameters {
		if name != "audience" && name != "resource" {
			o.TokenParameters[name] = "***"
		}
	}
	return o
}

var (
	clientID  = regexp.MustCompile(`^[ -~]{0,255}$`)
	awsRegion = regexp.MustCompile(`^([a-z]+(-[a-z]+)+-\d+)?$`)
	// The grammar of extensions is that of RFC 7628, section 3.1.
	extensionName  = regexp.MustCompile(`^[A-Za-z]+$`)
	extensionValue = regexp.MustCompile(`^[ -~]+$`)
)

// managed checks the logins that use tokens.
func (c *collector) managed(cfg *Config) {
	for _, l := range cfg.mysqlLogins() {
		iam := l.auth == AuthAWSIAM
		c.check(iam || c.origins[l.path+".aws"] == "" || l.aws == AWS{}, l.path+".aws", "set auth: aws-iam, or drop it",
			"has no effect with a password")
		switch {
		case !iam:
		case len(*l.addresses) == 0, slices.ContainsFunc(*l.addresses, isSocket):
			c.check(false, l.path+".address", "name the RDS endpoint", "aws-iam needs a host and port")
		default:
			c.iam(l.path, l.aws, *l.password, l.path+".tls", *l.tls)
		}
	}
	k := &cfg.Kafka
	c.check(clientID.MatchString(k.ClientID), "kafka.client_id", "use at most 255 printable ASCII characters",
		"is not a valid client ID")
	if k.SASL.Mechanism == MechanismMSKIAM {
		c.iam("kafka.sasl", k.SASL.AWS, k.SASL.Password, "kafka.tls", k.TLS)
	} else {
		c.check(k.SASL.AWS == AWS{}, "kafka.sasl.aws", "set mechanism: aws-msk-iam, or drop it", "has no effect")
	}
	c.oauth(&k.SASL)
}

func (c *collector) iam(path string, a AWS, password Secret, tlsPath string, t TLS) {
	c.check(password.Empty(), path+".password", "drop it", "has no effect with an IAM login")
	c.check(t.Mode != TLSDisabled && t.Mode != TLSPreferred, tlsPath+".mode", "use verify-identity",
		"is %s, but IAM tokens are sent only over TLS", t.Mode)
	c.check(awsRegion.MatchString(a.Region), path+".aws.region", "write one such as eu-west-1",
		"%q is not an AWS region", a.Region)
}

func (c *collector) oauth(s *SASL) {
	o := &s.OAuth
	c.check(s.Mechanism == "oauthbearer" || o.TokenURL == "" && len(o.Extensions) == 0, "kafka.sasl.mechanism",
		"use oauthbearer", "does not use token_url or extensions")
	for _, name := range slices.Sorted(maps.Keys(o.Extensions)) {
		c.check(extensionName.MatchString(name) && name != "auth" && extensionValue.MatchString(o.Extensions[name]),
			"kafka.sasl.extensions."+shownKey(name), "use a name of letters, not auth, and a value of printable ASCII",
			"is not a valid SASL extension")
	}
	c.tokenEndpoint("kafka.sasl", s.User, o)
}

func (c *collector) tokenEndpoint(path, user string, o *OAuth) {
	at := path + ".token_url"
	if o.TokenURL == "" {
		if o.TokenCA != "" || len(o.Scopes)+len(o.TokenParameters) > 0 {
			c.missing(at, "scopes, token_ca and token_parameters need it")
		}
		return
	}
	c.require(user != "", path+".user", "the OAuth client's ID")
	switch u, err := url.Parse(o.TokenURL); {
	case err != nil, u.Scheme != "https" && u.Scheme != "http", u.Host == "", u.User != nil:
		c.check(false, at, "write https://host/path, without user and password", "is not a valid URL")
	case u.Scheme == "http" && u.Hostname() != "localhost" && !net.ParseIP(u.Hostname()).IsLoopback():
		c.warn(at, "use https", "the client secret is sent unencrypted")
	}
}
