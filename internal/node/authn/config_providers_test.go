package authn_test

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/karstlog/karst/internal/security/certs/certstest"
)

func TestConfigProvidersResolveOnlyStaticSettings(t *testing.T) {
	file := certstest.WriteTempFile(t, "password=canary\npartitions=7\n")
	secret := "${file:" + file + ":password}"
	b := start(t, "config.providers=file",
		"config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider",
		"num.partitions=${file:"+file+":partitions}", "sasl.jaas.config="+plainModule+`user_alice="`+secret+`";`)
	b.expect("the password of the file", b.dial("SASL_SSL").saslAuth(alice), nil)

	adm := kadm.NewClient(b.client("PLAINTEXT"))
	described := func(name string) (found kadm.Config) {
		for _, c := range certstest.Must(adm.DescribeBrokerConfigs(t.Context(), b.ID()))[0].Configs {
			if c.Key == name {
				found = c
			}
		}
		return found
	}
	if c := described("num.partitions"); c.Value != nil || !c.Sensitive {
		t.Errorf("a provided value is described as %+v", c)
	}
	for name, value := range map[string]string{
		"log.retention.ms": "${file:" + file + ":partitions}",
		"listener.name.sasl_ssl.plain.sasl.jaas.config": plainModule + `user_bob="` + secret + `";`,
	} {
		change := []kadm.AlterConfig{{Name: name, Value: &value}}
		if certstest.Must(adm.AlterBrokerConfigs(t.Context(), change, b.ID()))[0].Err == nil {
			t.Errorf("%s takes a reference from a request", name)
		}
	}
}
