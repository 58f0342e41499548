package setup

import (
	"context"
	"fmt"
	"sync"

	"outbox-relay/config"
	"outbox-relay/internal/app/authtoken"
	"outbox-relay/internal/kafka/conn"
)

// tokenSources maps login settings to their source. Options are built again for each session, probe and reload, and
// all of them must share one cache of tokens.
var tokenSources sync.Map

func sharedSource[T any](settings any, fresh *T) *T {
	source, _ := tokenSources.LoadOrStore(settings, fresh)
	return source.(*T)
}

// mysqlPassword returns the function that each new MySQL connection calls.
func mysqlPassword(user string, s config.Secret, auth string, aws config.AWS) func(context.Context) (string, error) {
	if auth != config.AuthAWSIAM {
		return s.Read
	}
	signer := sharedSource(aws, authtoken.NewAWS(aws))
	return func(ctx context.Context) (string, error) { return signer.RDS(ctx, user) }
}

func sourcePassword(s *config.Source) func(context.Context) (string, error) {
	return mysqlPassword(s.User, s.Password, s.Auth, s.AWS)
}

func kafkaLogin(k *config.Kafka) conn.SASL {
	s := k.SASL
	login := conn.SASL{Mechanism: s.Mechanism, User: s.User, Secret: s.Password.Read, Extensions: s.OAuth.Extensions}
	login.SecretKey = passwordKey("kafka.sasl", s.Password)
	login.Keytab, login.ServiceName, login.KerberosConfig = s.Kerberos.Keytab, s.Kerberos.ServiceName, s.Kerberos.Config
	switch {
	case s.Mechanism == config.MechanismMSKIAM:
		signer := sharedSource(s.AWS, authtoken.NewAWS(s.AWS))
		login.Mechanism = "oauthbearer"
		login.Secret = func(ctx context.Context) (string, error) { return signer.MSK(ctx, k.Brokers[0]) }
	case s.OAuth.TokenURL != "":
		settings := fmt.Sprintf("%q", []any{s.OAuth, s.User, s.Password.Value, s.Password.File, s.Password.Command})
		tokens := sharedSource(settings, authtoken.NewOAuth(s))
		login.Secret, login.OnRefused = tokens.Token, tokens.Refused
	}
	return login
}
