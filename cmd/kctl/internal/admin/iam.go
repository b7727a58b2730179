package admin

import (
	"context"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/sasl"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/security/awskeys"
	"github.com/karstlog/karst/internal/security/clientauth"
)

// addIAM applies the options of MSK's login module. It rejects any option that it does not know,
// because such an option could select an identity, and kctl would then authenticate as somebody
// else.
func (p *Properties) addIAM(auth clientauth.Settings, jaas map[string]string) error {
	for _, name := range slices.Sorted(maps.Keys(jaas)) {
		switch name {
		case "awsProfileName":
			if jaas[name] == "" {
				return exit.Usagef("the JAAS option awsProfileName is empty")
			}
			auth[clientauth.SettingAWSProfile] = jaas[name]
		case "awsDebugCreds", "awsMaxRetries", "awsMaxBackOffTimeMs":
			p.warnf("the JAAS option %s has no effect", name)
		default:
			return &exit.Error{
				Status: exit.Usage, Text: "the JAAS option " + ui.EscapeControlChars(name) + " is not supported with " + clientauth.MechanismAWSIAM,
				Advice: "remove the option. kctl can authenticate with the machine's IAM role, an AWS profile " +
					"(awsProfileName), or an access key (sasl.username and sasl.password). To assume another " +
					"role, use credential_process in an AWS profile",
			}
		}
	}
	return nil
}

// iam returns the IAM mechanism for kctl's own connections. It fetches the first credentials
// immediately, so that a failure is reported here and not hidden in the client's retries.
func (p *Properties) iam(auth clientauth.Settings) (sasl.Mechanism, error) {
	if err := p.untrusted.CheckAWSKeysAllowed(auth); err != nil {
		return nil, err
	}
	if auth.UsesProcessAWSCredentials() && auth[clientauth.SettingAWSProfile] == "" {
		for _, name := range []string{"aws.accessKeyId", "aws.profile"} {
			if p.systemProperties()[name] != "" {
				return nil, exit.Usagef("the JVM system property %s is not supported; use the AWS_* environment variables",
					name)
			}
		}
		if p.getenv("AWS_ACCESS_KEY_ID") == "" { // never fall back from a failing profile to the machine's role
			auth[clientauth.SettingAWSProfile] = p.getenv("AWS_PROFILE")
		}
	}
	keys, err := auth.AWSKeys()
	if err != nil {
		return nil, asUsage(err)
	}
	ctx := awskeys.WithWarningHandler(context.Background(), func(text string) { p.warnf("%s", text) })
	if _, err := keys(ctx); err != nil {
		return nil, &exit.Error{
			Status: exit.Denied, Err: err,
			Advice: "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or select an AWS profile with valid credentials",
		}
	}
	return keys, nil
}

// CheckAWSKeysAllowed is CheckSecretAllowed for IAM authentication, for which kctl may have to use
// this machine's AWS credentials.
func (f UntrustedProfileFile) CheckAWSKeysAllowed(auth clientauth.Settings) error {
	if !auth.UsesProcessAWSCredentials() {
		return nil
	}
	return f.CheckSecretAllowed("the IAM credential", ui.ValueOrigin{Name: "the AWS credentials of this machine"})
}
