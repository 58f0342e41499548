package authtoken

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"sync"
	"time"

	"github.com/aws/aws-msk-iam-sasl-signer-go/signer"
	"github.com/aws/aws-sdk-go-v2/aws"
	awsconfig "github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/credentials/processcreds"
	"github.com/aws/aws-sdk-go-v2/credentials/stscreds"
	"github.com/aws/aws-sdk-go-v2/feature/rds/auth"
	"github.com/aws/smithy-go/logging"

	"outbox-relay/config"
	"outbox-relay/internal/mysql/mysqlsession"
	"outbox-relay/internal/support/textfile"
)

// AWS signs IAM tokens. Each token is new; only the credentials are cached. It is safe for concurrent use.
type AWS struct {
	settings config.AWS
	renewing sync.Map // identities by region
}

// NewAWS looks for no credentials until the first token is needed.
func NewAWS(settings config.AWS) *AWS { return &AWS{settings: settings} }

// MSK returns an OAUTHBEARER token for the cluster of a broker.
func (a *AWS) MSK(ctx context.Context, broker string) (string, error) {
	return a.sign(ctx, broker, func(ctx context.Context, region string, c aws.CredentialsProvider) (string, error) {
		token, _, err := signer.GenerateAuthTokenFromCredentialsProvider(ctx, region, c)
		return token, err
	})
}

// RDS returns the password for the connection that ctx describes (see mysqlsession.WithTarget).
func (a *AWS) RDS(ctx context.Context, user string) (string, error) {
	to := mysqlsession.TargetOf(ctx)
	if !to.TLSRequired {
		return "", &Error{"tls.mode", errors.New("IAM tokens are sent only over TLS")}
	}
	return a.sign(ctx, to.Address, func(ctx context.Context, region string, c aws.CredentialsProvider) (string, error) {
		return auth.BuildAuthToken(ctx, to.Address, region, user, c)
	})
}

var regionInHost = regexp.MustCompile(`\.([a-z]+(?:-[a-z]+)+-\d+)\.(?:rds\.)?amazonaws\.com(?:\.cn)?\.?:`)

func (a *AWS) sign(
	ctx context.Context, address string, build func(context.Context, string, aws.CredentialsProvider) (string, error),
) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	region := a.settings.Region
	if m := regionInHost.FindStringSubmatch(address); m != nil && region == "" {
		region = m[1]
	}
	sdk, err := a.load(ctx, region)
	if err != nil {
		return "", credentialsError(err)
	}
	region = cmp.Or(region, sdk.region)
	if region == "" {
		return "", &Error{"aws.region", errors.New("the AWS region of " + address + " is unknown")}
	}
	token, err := build(ctx, region, sdk.credentials)
	if err != nil {
		return "", credentialsError(err)
	}
	return token, nil
}

func credentialsError(err error) error {
	if errors.As(err, new(*processcreds.ProviderError)) { // its text can hold what the process printed
		err = errors.New("the profile's credential_process failed")
	}
	return &Error{"the AWS credentials and aws.profile", err}
}

// identity is what the SDK's configuration yields.
type identity struct {
	region      string
	credentials aws.CredentialsProvider
}

// checkFileSizes applies our limit to the files that the SDK reads whole.
func checkFileSizes() error {
	for _, path := range []string{
		cmp.Or(os.Getenv("AWS_CONFIG_FILE"), awsconfig.DefaultSharedConfigFilename()),
		cmp.Or(os.Getenv("AWS_SHARED_CREDENTIALS_FILE"), awsconfig.DefaultSharedCredentialsFilename()),
		os.Getenv("AWS_CA_BUNDLE"), os.Getenv("AWS_WEB_IDENTITY_TOKEN_FILE"),
		os.Getenv("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"),
	} {
		if info, err := os.Stat(path); err == nil && info.Size() > textfile.Limit {
			return fmt.Errorf("%s is larger than the limit of %d MiB", path, textfile.Limit>>20)
		}
	}
	return nil
}

// roleSession names a web identity's session, unless the user has. The SDK would make up a new name at each refresh,
// and MSK refuses to renew a login under another name.
const roleSession = "outbox-relay"

// load keeps credentials that expire, which the SDK renews. Others are read each time, so their file can be rotated.
func (a *AWS) load(ctx context.Context, region string) (identity, error) {
	if kept, found := a.renewing.Load(region); found {
		return kept.(identity), nil
	}
	if err := checkFileSizes(); err != nil {
		return identity{}, err
	}
	sdk, err := awsconfig.LoadDefaultConfig(ctx,
		awsconfig.WithRegion(region), awsconfig.WithSharedConfigProfile(a.settings.Profile),
		awsconfig.WithLogger(logging.Nop{}),
		awsconfig.WithWebIdentityRoleCredentialOptions(func(o *stscreds.WebIdentityRoleOptions) {
			o.RoleSessionName = cmp.Or(o.RoleSessionName, roleSession)
		}),
		awsconfig.WithCredentialsCacheOptions(func(o *aws.CredentialsCacheOptions) { o.ExpiryWindow = 2 * time.Minute }))
	if err != nil {
		return identity{}, err
	}
	id := identity{sdk.Region, sdk.Credentials}
	first, err := sdk.Credentials.Retrieve(ctx)
	// A request that the caller gave up on goes on inside the SDK, and serves the next attempt.
	if first.CanExpire || ctx.Err() != nil {
		a.renewing.Store(region, id)
	}
	return id, err
}
