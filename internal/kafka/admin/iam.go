package admin

import (
	"encoding/json"
	"regexp"
	"slices"
	"strings"

	"outbox-relay/internal/support/quote"
)

// Statement allows IAM actions on one resource.
type Statement struct {
	Action   []string
	Resource string
}

// PutPolicy returns the command that gives an IAM role the statements, as an inline policy of that name.
func PutPolicy(name string, statements ...Statement) string {
	type allowed struct {
		Effect string
		Statement
	}
	policy := struct {
		Version   string
		Statement []allowed
	}{Version: "2012-10-17"}
	for _, s := range statements {
		policy.Statement = append(policy.Statement, allowed{"Allow", s})
	}
	var document strings.Builder
	e := json.NewEncoder(&document)
	e.SetEscapeHTML(false)
	_ = e.Encode(policy) // it holds only strings
	return "aws iam put-role-policy --role-name <role> --policy-name " + quote.Shell(name) +
		" --policy-document " + quote.Shell(strings.TrimSpace(document.String()))
}

var regionInHost = regexp.MustCompile(`\.([a-z]+(?:-[a-z]+)+-\d+)\.(?:rds\.)?amazonaws\.com`)

// ARN returns the start of the ARNs of a service at an address, up to the resource.
func ARN(service, address string) string {
	partition, region := "aws", "<region>"
	if m := regionInHost.FindStringSubmatch(address); m != nil {
		region = m[1]
	}
	switch {
	case strings.HasPrefix(region, "cn-"):
		partition = "aws-cn"
	case strings.HasPrefix(region, "us-gov-"):
		partition = "aws-us-gov"
	}
	return "arn:" + partition + ":" + service + ":" + region + ":<account-id>:"
}

// mskActions has the action for each operation on each kind of resource. IAM implies nothing, so the action under ""
// comes with any operation.
var mskActions = map[string]map[string]string{
	Topic: {
		"": "DescribeTopic", Read: "ReadData", Write: "WriteData", Create: "CreateTopic",
		DescribeConfigs: "DescribeTopicDynamicConfiguration",
	},
	Group:           {"": "DescribeGroup", Describe: "DescribeGroup", Read: "AlterGroup"},
	TransactionalID: {"": "DescribeTransactionalId", Write: "AlterTransactionalId"},
}

// putPolicy returns the command that sets the policy for all needed ACLs and one more.
func (c Commands) putPolicy(more ACL) string {
	const service = "kafka-cluster:"
	arn := func(resource string) string { return ARN("kafka", c.Brokers) + resource + "/<cluster-name>/*" }
	statements := []Statement{{[]string{service + "Connect", service + "WriteDataIdempotently"}, arn(Cluster)}}
	for _, a := range append(c.Needed(), more) {
		if a.Resource == Cluster {
			continue
		}
		resource := arn(a.Resource) + "/" + a.Name
		if a.Prefixed {
			resource += "*"
		}
		at := slices.IndexFunc(statements, func(s Statement) bool { return s.Resource == resource })
		if at < 0 {
			at = len(statements)
			statements = append(statements, Statement{Resource: resource})
		}
		for _, operation := range append([]string{""}, a.Operations...) {
			if action := service + mskActions[a.Resource][operation]; !slices.Contains(statements[at].Action, action) {
				statements[at].Action = append(statements[at].Action, action)
			}
		}
	}
	return PutPolicy(strings.TrimSuffix("outbox-relay-kafka-"+c.Name, "-"), statements...)
}
