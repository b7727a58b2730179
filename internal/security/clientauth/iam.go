package clientauth

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/aws"

	"github.com/karstlog/karst/internal/security/awskeys"
)

// MechanismAWSIAM is the SASL mechanism of Amazon MSK. The client authenticates with a signature
// for one broker's host name. SettingUsername and SettingPassword are the id and the secret of an
// access key. Without them, the client uses the AWS credentials of its own process, such as a
// broker's IAM role.
const MechanismAWSIAM = "AWS_MSK_IAM"

// ErrNoRegion means that neither a broker's host name nor the environment gives an AWS region.
var ErrNoRegion = errors.New("set the AWS_REGION environment variable (for a mirror, on all brokers)")

// keysTimeout is below the time that a broker waits for a mirror's source, so that a user learns
// that the credentials are the cause.
const keysTimeout = 4 * time.Second

// UsesProcessAWSCredentials reports whether the client authenticates with the AWS credentials of
// its own process.
func (s Settings) UsesProcessAWSCredentials() bool { return s.usesIAM() && s[SettingUsername] == "" }

func (s Settings) usesIAM() bool {
	_, withSASL, _ := s.UsesTLSAndSASL() // with an invalid protocol, there is no authentication
	return withSASL && strings.ToUpper(s[SettingSASLMechanism]) == MechanismAWSIAM
}

// WithAWSProfileWarnings returns the option with which a client calls warn when it skips an AWS
// profile that has failed.
func WithAWSProfileWarnings(warn func(string)) kgo.Opt {
	return kgo.WithContext(awskeys.WithWarningHandler(context.Background(), warn))
}

// CheckAWSHostAllowed returns an error if a broker would authenticate with its own AWS credentials
// at an address that its operator has not allowed. Any user who may create a mirror could otherwise
// read all that the broker's role may read, and the server would learn the role's session token.
func (s Settings) CheckAWSHostAllowed(allowed HostPatterns, addrs ...string) error {
	for _, addr := range addrs {
		if s.UsesProcessAWSCredentials() && !allowed.match(addr) {
			return fmt.Errorf("brokers are not allowed to use their own AWS credentials for %.300q; add that host to "+
				"karst.mirror.aws.allowed.hosts on all brokers and restart them, or configure an access key for the "+
				"mirror with -c sasl.username=KEY_ID -c sasl.password=@FILE", addr)
		}
	}
	return nil
}

// AWSKeys returns current AWS credentials. It is safe for concurrent use.
type AWSKeys func(context.Context) (aws.Auth, error)

// AWSKeys returns the source of credentials that the settings describe. It does no I/O.
func (s Settings) AWSKeys() (AWSKeys, error) {
	switch {
	case (s[SettingUsername] == "") != (s[SettingPassword] == ""):
		return nil, errors.New(MechanismAWSIAM + " uses sasl.username as the access key id and sasl.password as the secret " +
			"access key; specify both or neither")
	case strings.HasPrefix(s[SettingUsername], "ASIA"): // AWS gives this prefix to the keys of a session
		return nil, errors.New("sasl.username is a temporary AWS access key, which would expire; specify a long-term " +
			"key, or omit it to use the machine's own AWS credentials")
	case s[SettingUsername] != "" && s[SettingAWSProfile] != "":
		return nil, errors.New("specify either awsProfileName or an access key in sasl.username, not both")
	}
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true}
	chain := awskeys.New(awskeys.Options{
		AccessKey: s[SettingUsername], SecretKey: s[SettingPassword], Profile: s[SettingAWSProfile], Role: true,
		Transport: func() http.RoundTripper { return transport },
	})
	return func(ctx context.Context) (aws.Auth, error) {
		ctx, cancel := context.WithTimeout(ctx, keysTimeout)
		defer cancel()
		v, err := chain.Get(ctx)
		if err != nil {
			return aws.Auth{}, fmt.Errorf("%s: %w", MechanismAWSIAM, err)
		}
		return aws.Auth{AccessKey: v.AccessKeyID, SecretKey: v.SecretAccessKey, SessionToken: v.SessionToken}, nil
	}, nil
}

// Name implements sasl.Mechanism.
func (AWSKeys) Name() string { return MechanismAWSIAM }

// Authenticate implements sasl.Mechanism. It gets the credentials for each authentication, so that
// a client keeps working after its first credentials expire.
func (keys AWSKeys) Authenticate(ctx context.Context, addr string) (sasl.Session, []byte, error) {
	auth, err := keys(ctx)
	if err != nil {
		return nil, nil, err
	}
	session, message, err := auth.AsManagedStreamingIAMMechanism().Authenticate(ctx, addr)
	if err != nil { // the only possible cause is a missing region
		return nil, nil, fmt.Errorf("%s: %w; %w", MechanismAWSIAM, err, ErrNoRegion)
	}
	return session, message, nil
}

// awsHostGuard checks the address at each authentication, because a source cluster can advertise
// any address at any time.
type awsHostGuard struct {
	sasl.Mechanism
	settings Settings
	allowed  HostPatterns
}

func (l awsHostGuard) Authenticate(ctx context.Context, addr string) (sasl.Session, []byte, error) {
	if err := l.settings.CheckAWSHostAllowed(l.allowed, addr); err != nil {
		return nil, nil, err
	}
	return l.Mechanism.Authenticate(ctx, addr)
}
