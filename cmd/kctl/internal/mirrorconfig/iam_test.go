package mirrorconfig

import (
	"fmt"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/security/clientauth"
	"github.com/karstlog/karst/internal/testkit/managedkafka"
)

func TestMirrorStoresOnlyPermanentKeysFromNamedAWSProfile(t *testing.T) {
	managedkafka.StartIAM(t).SetEnv(t)
	const key = "aws_access_key_id=A\naws_secret_access_key=S\n"
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", certstest.WriteTempFile(t, "[default]\n"+key+"[hour]\naws_session_token=T\n"+key))
	for option, want := range map[string]string{
		"":                       "sasl.mechanism:AWS_MSK_IAM security.protocol:SASL_SSL]",
		"awsProfileName=default": ":1 sasl.mechanism:AWS_MSK_IAM sasl.password:S sasl.username:A ",
		"awsProfileName=hour":    "temporary credentials",
		"awsProfileName=other":   `profile "other": the profile is not in the shared AWS config or credentials files`,
	} {
		settings, messages := read("bootstrap.servers=a.invalid:1\nsecurity.protocol=SASL_SSL\nsasl.mechanism=AWS_MSK_IAM\n" +
			"sasl.jaas.config=software.amazon.msk.auth.iam.IAMLoginModule required " + option + ";")
		if got := fmt.Sprint(settings, messages); !strings.Contains(got, want) {
			t.Errorf("%s: %s", option, got)
		}
	}
	authSettings := clientauth.Settings{
		clientauth.SettingSecurityProtocol: "SASL_SSL", clientauth.SettingSASLMechanism: clientauth.MechanismAWSIAM,
		clientauth.SettingAWSProfile: "default",
	}
	if err := (UserSettings{projectFile: ".kctl.yaml"}).resolveAWSProfile(nil, authSettings); err == nil {
		t.Error("a found file gets the profile's key")
	}
}
