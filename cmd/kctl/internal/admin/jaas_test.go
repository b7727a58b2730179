package admin

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
)

func TestJAASAcceptsEveryKafkaSyntax(t *testing.T) {
	for options, want := range map[string]string{
		`username="a" password="b\"c\\";`:                "\x00a\x00b\"c\\",
		`username='a' password='p=s;s"w' ;`:              "\x00a\x00p=s;s\"w",
		`username=a password="\101\b";`:                  "\x00a\x00A\b",
		`username=a password=b/* old */;`:                "\x00a\x00b",
		`username=a password=b-c;`:                       "\x00a\x00b-c",
		`password = 'username="x"' /* old */ username=a`: "\x00a\x00username=\"x\"",
		`username=a password='secret;`:                   "missing closing quote",
		`username=a password=my secret;`:                 "quote values that contain a space, = or ;",
		`username=a;`:                                    "requires both username=... and password=...",
	} {
		p := &Properties{Values: map[string]string{"sasl.mechanism": "PLAIN", "sasl.jaas.config": "org.example.Module required " + options}}
		opt, err := p.sasl()
		got := fmt.Sprint(err)
		if err == nil {
			cl, _ := kgo.NewClient(opt)
			_, auth, _ := cl.OptValue(kgo.SASL).([]sasl.Mechanism)[0].Authenticate(t.Context(), "")
			cl.Close()
			got = string(auth)
		}
		if !strings.HasSuffix(got, want) || strings.Contains(got, "secret") {
			t.Errorf("%s: %q", options, got)
		}
	}
}

func FuzzJAAS(f *testing.F) {
	f.Add(`M required username='a' password="b\"c" /* d */;`)
	f.Fuzz(func(t *testing.T, text string) {
		_, _ = jaasModule(text)
		got, err := jaasModule("M required password='" + strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(text) + "';")
		if err != nil || got.Options["password"] != text {
			t.Fatalf("%q, %v", got.Options, err)
		}
	})
}
