package managedkafka

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
)

// atMSK begins a script in which the function msk runs kctl with the source's credentials.
const atMSK = `msk() { KCTL_BOOTSTRAP_SERVER= kctl "$@" --command-config source.properties; }
	`

func TestConnectionRateLimitIsWaitedOut(t *testing.T) {
	testkit.SlowParallel(t)
	m := startMigration(t, services[0])
	m.iam.SetRateLimit(0)
	m.wantMatch(m.sh(atMSK+"msk topic list --timeout 4s || echo status $?"), "(?s)Too many connects.*status 6")
	if n := m.iam.RateLimitedAttempts(); n > 12 {
		t.Errorf("%d logins in one command", n)
	}
	m.iam.SetRateLimit(1)
	m.wantMatch(m.sh(atMSK+"echo a | msk produce shop.carts; msk consume shop.carts -s start -n 1"), "(?m)^a$")

	m.iam.SetRateLimit(4) // as MSK's smallest brokers
	const lists = "schema IDs .* does not have"
	m.wantMatch(m.sh("kctl mirror create old --mirror-config source.properties --dry-run"), lists)
	m.sh("kctl mirror create old --mirror-config source.properties; kctl consume shop.carts -s start -n 1")
	m.wantMatch(m.sh("kctl mirror verify old"), lists)
	m.sh("kctl mirror cutover old --freeze; echo b | kctl produce shop.carts; kctl mirror back old")
	m.wantMatch(m.sh("at_source consume shop.carts -s start --exit"), "(?m)^a\nb$")
}

func TestFailingAWSProfileIsReportedAndTheRoleIsUsed(t *testing.T) {
	testkit.SlowParallel(t)
	m := startMigration(t, services[0])
	m.sh(`mkdir ~/.aws; printf '[default]\ncredential_process = false canary\n' >~/.aws/config
		kctl mirror create old --mirror-config source.properties; kctl consume orders -s start -n 6`)
	store := httptest.NewServer(http.NotFoundHandler())
	defer store.Close()
	for who, printed := range map[string]string{
		"kctl": m.sh(atMSK + "msk topic list"), "verify": m.sh("kctl mirror verify old"), "the broker": m.karst.Log(),
		"the store": m.sh("kctl backup list --from s3://none --set karst.store.credentials=role " +
			"--set karst.store.endpoint=" + store.URL + " || true"),
	} {
		if !strings.Contains(printed, "credential_process") || strings.Contains(printed, "canary") {
			t.Errorf("%s says: %s", who, printed)
		}
	}
}
