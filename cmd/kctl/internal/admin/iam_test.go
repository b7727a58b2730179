package admin

import (
	"strings"
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/security/clientauth"
	"github.com/karstlog/karst/internal/testkit/managedkafka"
)

func TestAuthenticationWorksOrReportsUnsupportedSettings(t *testing.T) {
	managedkafka.StartIAM(t).SetEnv(t)
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", certstest.WriteTempFile(t,
		"[keys]\naws_access_key_id=A\naws_secret_access_key=hunter2\n[assumed]\nrole_arn=r\n"))
	const (
		module  = "software.amazon.msk.auth.iam.IAMLoginModule required"
		iam     = "AWS_MSK_IAM\nsasl.jaas.config=" + module
		handler = "\nsasl.client.callback.handler.class="
		oauth   = "OAUTHBEARER\nsasl.jaas.config=a.OAuthBearerLoginModule required;\nsasl.login.callback.handler.class="
	)
	jaasFile := func(line string) string {
		return "KAFKA_OPTS=-Djava.security.auth.login.config=" + certstest.WriteTempFile(t, "KafkaClient {"+line+";};")
	}
	for _, tt := range []struct {
		file, variable string
		status         int
		words          string
	}{
		{iam + ";" + handler + "software.amazon.msk.auth.iam.IAMClientCallbackHandler", "", exit.OK, ""},
		{iam + " awsProfileName=keys awsDebugCreds=true;", "", exit.OK, "awsDebugCreds"},
		{iam + " awsProfileName=assumed;", "", exit.Denied, "assumed role_arn"},
		{iam + ` awsProfileName="";`, "", exit.Usage, "awsProfileName"},
		{iam + ` awsRoleArn="r" awsRoleSecretAccessKey=hunter2;`, "", exit.Usage, "awsRoleArn credential_process"},
		{iam + ";" + handler + "com.acme.Keys", "", exit.Usage, "com.acme.Keys IAMLoginModule"},
		{iam + ";", "AWS_PROFILE=assumed", exit.Denied, "assumed"},
		{iam + ";", "KAFKA_OPTS=-Daws.profile=keys", exit.Usage, "aws.profile"},
		{"AWS_MSK_IAM", jaasFile(module + " awsRoleArn=r"), exit.Usage, "awsRoleArn"},
		{"PLAIN", jaasFile("com.acme.Vault required"), exit.Usage, "com.acme.Vault sasl.password"},
		{"PLAIN\nsasl.jaas.config=" + module + ";", "", exit.Usage, "IAMLoginModule sasl.mechanism=AWS_MSK_IAM"},
		{"PLAIN\nsasl.jaas.config=com.acme.Vault required username=u password=hunter2;", "", exit.OK, "com.acme.Vault"},
		{"PLAIN\nsasl.jaas.config=shaded.PlainLoginModule required username=u password=hunter2;", "", exit.OK, ""},
		{"OCI-RSA-SHA256\nsasl.jaas.config=a.B required;", "", exit.Usage, "OCI-RSA-SHA256 SCRAM-SHA-512"},
		{oauth + "software.amazon.msk.auth.iam.IAMOAuthBearerLoginCallbackHandler", "", exit.Usage, "IAMOAuth AWS_MSK_IAM"},
		{oauth + "com.google.cloud.hosted.kafka.auth.GcpLoginCallbackHandler", "", exit.Usage, "GcpLogin mechanism=PLAIN"},
		{oauth + "com.acme.Tokens\nsasl.oauthbearer.token=hunter2", "", exit.OK, "com.acme.Tokens"},
	} {
		file := certstest.WriteTempFile(t, "security.protocol=SASL_SSL\nsasl.mechanism="+tt.file)
		name, value, _ := strings.Cut(tt.variable, "=")
		_, said, status := resolveOnly.Run(t, map[string]string{name: value}, "settle -b a.invalid:1 --command-config "+file)
		ok := status == tt.status && !strings.Contains(said, "hunter2") && (tt.words != "" || !strings.Contains(said, "warn"))
		for word := range strings.FieldsSeq(tt.words) {
			ok = ok && strings.Contains(said, word)
		}
		if !ok {
			t.Errorf("%+v: status %d: %s", tt, status, said)
		}
	}
}

func TestUntrustedFileCannotUseAWSCredentials(t *testing.T) {
	iam := managedkafka.StartIAM(t).SetEnv(t)
	env := enterProject(t, "security.protocol=SASL_SSL sasl.mechanism=AWS_MSK_IAM "+
		"sasl.jaas.config=IAMLoginModule~required;")
	if _, said, _ := resolveOnly.Run(t, env, "settle"); !strings.Contains(said, "KCTL_TRUST=") || iam.IssuedKeys() > 0 {
		t.Errorf("after %d keys: %s", iam.IssuedKeys(), said)
	}
	if _, said, status := resolveOnly.Run(t, env, "settle -X sasl.username=A -X sasl.password=@pw"); status != exit.OK {
		t.Errorf("the project's own key: %s", said)
	}
	env["KCTL_TRUST"] = ".kctl.yaml"
	if _, said, status := resolveOnly.Run(t, env, "settle"); status != exit.OK || iam.IssuedKeys() != 1 {
		t.Errorf("trusted, after %d keys: %s", iam.IssuedKeys(), said)
	}
}

func TestAdviceForAMissingRegionNamesIt(t *testing.T) {
	managedkafka.StartIAM(t).SetEnv(t)
	t.Setenv("AWS_REGION", "")
	keys, err := clientauth.Settings{clientauth.SettingUsername: "AKIA1", clientauth.SettingPassword: "hunter2"}.AWSKeys()
	if err != nil {
		t.Fatal(err)
	}
	_, _, err = keys.Authenticate(t.Context(), "a.invalid:9098")
	if advice := new(Client).SecurityAdvice(err); !strings.Contains(advice, "AWS_REGION") {
		t.Errorf("%v: %q", err, advice)
	}
}
