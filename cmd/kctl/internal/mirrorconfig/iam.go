package mirrorconfig

import (
	"context"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/security/dial"
)

// resolveAWSProfile replaces the name of an AWS profile by its access key, since a broker reads no
// files for a user. It refuses a temporary key, with which the mirror would stop within hours.
func (g Given) resolveAWSProfile(s *ui.Session, plain dial.Settings) error {
	profile := plain[dial.AWSProfile]
	if profile == "" {
		return nil
	}
	if err := g.found.AdmitAWSKeys(plain); err != nil {
		return err
	}
	keys, err := plain.AWSKeys()
	if err != nil {
		return err
	}
	key, err := keys(context.Background())
	if err != nil {
		return exit.Usagef("awsProfileName: %s", err)
	}
	if key.SessionToken != "" {
		return &exit.Error{
			Status: exit.Usage, Text: "awsProfileName gives a temporary key, which the brokers could not renew",
			Advice: "name a profile with a permanent access key, or remove the option to use the brokers' own role",
		}
	}
	s.Warn("the mirror gets the access key that the AWS profile %q has now; `kctl mirror alter` replaces it", profile)
	delete(plain, dial.AWSProfile)
	plain[dial.Username], plain[dial.Password] = key.AccessKey, key.SecretKey
	return nil
}

// AdmitAWSKeys returns an error unless kctl itself may make this login at the source.
func (g Given) AdmitAWSKeys(plain dial.Settings) error { return g.found.AdmitAWSKeys(plain) }
