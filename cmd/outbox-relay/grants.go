package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"outbox-relay/config"
	"outbox-relay/internal/app/preflight"
	"outbox-relay/internal/app/setup"
	"outbox-relay/internal/kafka/admin"
)

func (a *cli) grantsCommand() *cobra.Command {
	var onlyMySQL, onlyKafka, asJSON bool
	var source string
	c := &cobra.Command{
		Use:   "grants",
		Short: "Print the MySQL privileges and Kafka ACLs that this configuration needs",
		Long: `Print the SQL that creates the relay's MySQL account, and the commands that add its Kafka ACLs. They grant
only what this configuration needs, and the optional grants come last. Replace the placeholders in <angle brackets>
before you run them. For AWS IAM the output contains policies, and for Confluent Cloud it contains commands for its CLI.

On some clusters, such as Amazon MSK, adding the first ACL to a topic or a group blocks all other users. There, use
"outbox-relay check --acls" instead, which asks the cluster and prints only ACLs that block nobody. For the same reason,
the optional ACL on all consumer groups is printed as a comment.

It reads the configuration and connects to no server.

Exit codes: 0 success, 64 usage error, 78 configuration error.`,
		Example: `  outbox-relay config grants
  outbox-relay config grants --mysql | sed "s/<password>/$(cat mysql.password)/" | mysql -u root`,
		Args: noArgs,
		RunE: func(*cobra.Command, []string) error {
			cfg, asked, err := a.loadSources(source)
			if err != nil {
				return err
			}
			r := &rights{}
			for _, one := range asked {
				r.add(one)
			}
			if onlyMySQL {
				r.Kafka, r.KafkaCommands = nil, nil
			}
			if onlyKafka {
				r.MySQL = nil
			}
			if asJSON {
				return writeJSON(a.out, r)
			}
			if !isTerminal(a.out) { // nobody may read the script's own copy
				fmt.Fprint(a.err, r.lockoutWarning(cfg))
			}
			_, err = a.out.Write([]byte(r.text(cfg)))
			return err
		},
	}
	c.Flags().BoolVar(&onlyMySQL, "mysql", false, "print only the SQL statements for MySQL")
	c.Flags().BoolVar(&onlyKafka, "kafka", false, "print only the commands for Kafka")
	c.Flags().BoolVar(&asJSON, "json", false, "print the privileges and ACLs as JSON")
	sourceFlag(c, &source, "all if not given")
	c.MarkFlagsMutuallyExclusive("mysql", "kafka")
	return c
}

// rights are what the accounts of a configuration need.
type rights struct {
	MySQL []account   `json:"mysql,omitempty"`
	Kafka []admin.ACL `json:"kafka,omitempty"`
	// KafkaCommands grant the ACLs on this kind of cluster.
	KafkaCommands []kafkaGrant `json:"kafka_commands,omitempty"`
}

// kafkaGrant is a shell command for the cluster's administrator.
type kafkaGrant struct {
	Command  string `json:"command"`
	Why      string `json:"why"`
	Optional bool   `json:"optional,omitempty"`

	allGroups bool // it could lock every consumer out of the cluster
}

// account is one in MySQL. Where the checkpoint is on another server than the source there are two.
type account struct {
	Relay   string            `json:"relay"`
	Server  []string          `json:"server"`
	User    string            `json:"user"`
	Require string            `json:"require,omitempty"`    // SSL or X509
	Policy  string            `json:"iam_policy,omitempty"` // the command that lets an IAM role log in
	Grants  []preflight.Grant `json:"grants"`
	MariaDB []preflight.Grant `json:"mariadb_grants,omitempty"` // apart, because MySQL refuses them
}

// add adds what the relay of a configuration needs.
func (r *rights) add(cfg *config.Config) {
	source := account{
		Relay: cfg.Name, Server: cfg.Source.Addresses, User: cfg.Source.User, Require: requireOf(cfg.Source.TLS),
		Grants: setup.SourceGrants(cfg), MariaDB: setup.MariaDBGrants(cfg),
	}
	source.allowIAM(cfg.Source.Auth, "source")
	k := cfg.Checkpoint
	switch {
	case k.Store != config.StoreMySQL:
		r.MySQL = append(r.MySQL, source)
	case len(k.Addresses) == 0:
		source.Grants = append(source.Grants, preflight.CheckpointGrant(k.Table.Schema))
		r.MySQL = append(r.MySQL, source)
	default:
		store := account{
			Relay: cfg.Name, Server: k.Addresses, User: k.User, Require: requireOf(k.TLS),
			Grants: []preflight.Grant{preflight.CheckpointGrant(k.Table.Schema)},
		}
		store.allowIAM(k.Auth, "checkpoint")
		r.MySQL = append(r.MySQL, source, store)
	}
	r.addKafka(cfg)
}

func (r *rights) addKafka(cfg *config.Config) {
	commands := setup.KafkaCommands(cfg)
	for _, a := range setup.KafkaACLs(cfg) {
		same := func(b admin.ACL) bool {
			return b.Resource == a.Resource && b.Name == a.Name && b.Prefixed == a.Prefixed &&
				slices.Equal(b.Operations, a.Operations)
		}
		if !slices.ContainsFunc(r.Kafka, same) {
			r.Kafka = append(r.Kafka, a)
		}
		g := kafkaGrant{Command: commands.Allow(a), Why: a.Why, Optional: a.Optional()}
		g.allGroups = a.Resource == admin.Group && a.Name == admin.AnyName
		if commands.IAM {
			g.Why = "the policy of the relay " + cfg.Name
		}
		if !slices.ContainsFunc(r.KafkaCommands, func(other kafkaGrant) bool { return other.Command == g.Command }) {
			r.KafkaCommands = append(r.KafkaCommands, g)
		}
	}
}

// allowIAM sets the policy if the account logs in with IAM. use tells the policies of one relay apart.
func (a *account) allowIAM(auth, use string) {
	if auth != config.AuthAWSIAM {
		return
	}
	user := admin.ARN("rds-db", strings.Join(a.Server, ",")) + "dbuser:<resource-id>/" + a.User
	a.Policy = admin.PutPolicy("outbox-relay-"+use+"-"+a.Relay,
		admin.Statement{Action: []string{"rds-db:connect"}, Resource: user})
}

// requireOf is what the account should demand of its connections, as far as the configuration gives it.
func requireOf(t config.TLS) string {
	switch {
	case t.Mode == config.TLSDisabled || t.Mode == config.TLSPreferred:
		return ""
	case t.Cert != "" || t.Keystore != "":
		return "X509"
	}
	return "SSL"
}
