package mirrorconfig

import (
	"context"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/security/clientauth"
)

// resolveAWSProfile replaces the name of an AWS profile with its access key, since a broker does
// not read files on a user's behalf. It rejects a temporary key, with which the mirror would stop
// within hours.
func (g UserSettings) resolveAWSProfile(s *ui.Session, plain clientauth.Settings) error {
	profile := plain[clientauth.SettingAWSProfile]
	if profile == "" {
		return nil
	}
	if err := g.projectFile.CheckAWSKeysAllowed(plain); err != nil {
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
			Status: exit.Usage, Text: "awsProfileName provides temporary credentials, which the brokers cannot refresh",
			Advice: "specify a profile with a permanent access key, or remove the option to use the brokers' own IAM role",
		}
	}
	s.Warn("the mirror stores the current access key of AWS profile %q; use `kctl mirror alter` to update the key later",
		profile)
	delete(plain, clientauth.SettingAWSProfile)
	plain[clientauth.SettingUsername], plain[clientauth.SettingPassword] = key.AccessKey, key.SecretKey
	return nil
}

// CheckAWSKeysAllowed returns an error unless kctl itself may use the AWS keys that plain refers to
// when it authenticates to the source.
func (g UserSettings) CheckAWSKeysAllowed(plain clientauth.Settings) error {
	return g.projectFile.CheckAWSKeysAllowed(plain)
}
