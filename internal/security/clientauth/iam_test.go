package clientauth

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"

	"github.com/karstlog/karst/internal/security/awskeys"
	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/testkit/managedkafka"
)

func iamSettings() Settings {
	return Settings{SettingBootstrapServers: "127.0.0.1:1", SettingSecurityProtocol: "sasl_ssl", SettingSASLMechanism: "aws_msk_iam"}
}

// signFor returns the IAM authentication message that a broker would send to an address, or the
// error. It opens no connection.
func signFor(t *testing.T, s Settings, addr string, allowed ...string) string {
	opts, err := s.OptionsInsideBroker(allowed)
	if err != nil {
		return err.Error()
	}
	client := certstest.Must(kgo.NewClient(append(opts, kgo.DisableClientMetrics())...))
	defer client.Close()
	_, message, err := client.OptValue(kgo.SASL).([]sasl.Mechanism)[0].Authenticate(t.Context(), addr)
	return fmt.Sprint(string(message), err)
}

func TestBrokerUsesItsIAMRoleOnlyForAllowedHosts(t *testing.T) {
	iam := managedkafka.StartIAM(t).SetEnv(t)
	for _, tt := range []struct {
		pattern, addr string
		lends         bool
	}{
		{"a.invalid", "A.invalid.:9098", true},
		{"*.a.invalid:9098", "b-1.a.invalid:9098", true},
		{"b*-x.a.invalid", "boot-x.a.invalid:9098", true},
		{"::1", "[::1]:9098", true},
		{"a.invalid:9098", "a.invalid:9099", false},
		{"*.a.invalid", "b.c.a.invalid:9098", false},
		{"*.a.invalid", "b.a.invalid.other.invalid:9098", false},
		{"a.*", "a.invalid:9098", false},
		{"*", "[::1]:9098", false},
		{"", "a.invalid:9098", false},
	} {
		before := iam.IssuedKeys()
		got := signFor(t, iamSettings(), tt.addr, "127.0.0.1:1", tt.pattern)
		if strings.Contains(got, "x-amz-signature") != tt.lends || strings.Contains(got, "allowed.hosts") == tt.lends ||
			(iam.IssuedKeys() > before) != tt.lends {
			t.Errorf("%+v: %s", tt, got)
		}
	}
	_, err := iamSettings().OptionsInsideBroker(nil)
	wantError(t, err, "allowed.hosts")
}

func TestBrokerIAMAuthenticationSettings(t *testing.T) {
	managedkafka.StartIAM(t).SetEnv(t)
	key := with(with(iamSettings(), SettingUsername, "AKIA1"), SettingPassword, "hunter2")
	check := func(s Settings, host, want string) {
		t.Helper()
		if got := signFor(t, s, host+":9098"); !strings.Contains(got, want) || strings.Contains(got, "hunter2") {
			t.Errorf("want %s: %s", want, got)
		}
	}
	check(key, "a.invalid", "AKIA1/")
	check(key, "a.invalid", "/eu-west-1/")
	check(key, "b-1.a.kafka.us-east-2.amazonaws.com", "/us-east-2/")
	check(with(iamSettings(), SettingUsername, "AKIA1"), "a.invalid", "both or neither") // and not the role
	check(with(with(iamSettings(), SettingUsername, "ASIA1"), SettingPassword, "hunter2"), "a.invalid", "would expire")
	check(with(iamSettings(), SettingAWSProfile, "default"), "a.invalid", "do not read files")
	t.Setenv("AWS_REGION", "")
	check(key, "a.invalid", "AWS_REGION")
}

func TestOnlyAFailingAWSProfileIsReported(t *testing.T) {
	managedkafka.StartIAM(t).SetEnv(t)
	for _, tt := range []struct{ profile, file, want string }{
		{"", "[default]\nregion=eu-west-1", ""},
		{"", "[profile other]\nrole_arn=r", ""},
		{"", "[default]\nrole_arn=r", "role_arn"},
		{"", "[default]\ncredential_process=true", "one argument"},
		{"", "[default]\ncredential_process=echo hunter2", "credential_process"},
		{"", "[default]\naws_secret_access_key=hunter2", "both"},
		{"", "[default]\nsso_session=s", "aws sso login"},
		{"", "[default]\nhunter2", "parsed"},
		{"other", "[profile other]\nrole_arn=r", "role_arn"},
		{"typo", "[default]", "is not in the shared AWS"},
	} {
		t.Setenv("AWS_PROFILE", tt.profile)
		t.Setenv("AWS_CONFIG_FILE", certstest.WriteTempFile(t, tt.file+"\n"))
		var message string
		key, err := certstest.Must(iamSettings().AWSKeys())(awskeys.WithWarningHandler(t.Context(), func(s string) { message += s }))
		if err != nil || key.SessionToken == "" {
			t.Errorf("%+v: the role is not used: %v", tt, err)
		}
		if (message == "") != (tt.want == "") || !strings.Contains(message, tt.want) || strings.Contains(message, "hunter2") {
			t.Errorf("%+v: %s", tt, message)
		}
	}
}
