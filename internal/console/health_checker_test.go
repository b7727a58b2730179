package console_test

import (
	"cmp"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/karstlog/karst/karsttest"
)

const frequentHealthChecks = "karst.findings.interval.ms=100"

func TestNoPageReportsHealthyBeforeTheFirstHealthCheck(t *testing.T) {
	t.Parallel()
	for _, path := range []string{"/", "/topics", "/topic?name=t"} {
		u := newUser(t, karsttest.Start(t, append(settings(on, loopback), karsttest.Topic("t", 1))...))
		if page := u.await(200, path, "Not checked yet"); strings.Contains(strings.ToLower(page), "healthy") {
			t.Errorf("%s: %s", path, page)
		}
		u.await(200, path, "Health checks last ran")
		u.await(200, "/topics", ">healthy<")
	}
}

func TestFirstExportHasAllFindingsUnmerged(t *testing.T) {
	t.Parallel()
	opts := settings(on, loopback, "unclean.leader.election.enable=true")
	for name := range strings.FieldsSeq("a b c d e") {
		opts = append(opts, karsttest.Topic(name, 1))
	}
	u := newUser(t, karsttest.Start(t, opts...))
	for _, path := range []string{"/?format=csv", "/?findings.q=unclean-elections"} {
		if _, body := u.send(path, ""); strings.Count(body, "kctl config set topic") != 5 {
			t.Errorf("%s: %s", path, body)
		}
	}
	for _, path := range []string{"/", "/doctor"} {
		if page := u.await(200, path, "5 topics: a, b, c and 2 more"); strings.Contains(page, "kctl config set") {
			t.Errorf("%s: %s", path, page)
		}
	}
}

func TestDoctorFindingsOnPagesAreFilteredByACLs(t *testing.T) {
	t.Parallel()
	b := karsttest.Start(t, append(settings(secured...), append(
		settings(frequentHealthChecks, "transaction.partition.verification.enable=false", "unclean.leader.election.enable=true"),
		karsttest.Topic("salaries", 1), karsttest.Topic("public", 1))...)...)
	startHangingTxn(t, b, "salaries")
	startHangingTxn(t, b, "public")
	admin := kadm.NewClient(connect(t, b.Bootstrap()))
	logIn := func(name string, permissions *kadm.ACLBuilder) user {
		retry(t, func() error {
			auth := kadm.UpsertSCRAM{User: name, Mechanism: kadm.ScramSha256, Iterations: 4096, Password: "one"}
			r, err := admin.AlterUserSCRAMs(t.Context(), nil, []kadm.UpsertSCRAM{auth})
			return cmp.Or(err, r.Error())
		})
		permissions.Allow("User:" + name).ResourcePatternType(kadm.ACLPatternLiteral).Operations(kadm.OpDescribe)
		if _, err := admin.CreateACLs(t.Context(), permissions); err != nil {
			t.Fatal(err)
		}
		u := newUser(t, b)
		u.post(200, "/topics", "do=Log in&password=one&user="+name)
		return u
	}
	watcher := logIn("watcher", kadm.NewACLs().Clusters().Topics("public"))
	clerk := logIn("clerk", kadm.NewACLs().Topics("public"))
	watcher.await(200, "/", "in a topic that you are not authorized to describe")
	for _, path := range []string{"/?", "/topics?", "/topic?name=public"} {
		for _, format := range []string{"", "&format=json"} {
			page := strings.ToLower(watcher.await(200, path+format, "hanging-transaction"))
			for _, text := range []string{"salaries", "healthy", "unclean-elections", "password-in-clear"} {
				if strings.Contains(page, text) {
					t.Errorf("%s has %q: %s", path+format, text, page)
				}
			}
		}
	}
	page := clerk.await(200, "/topic?name=public", "do not have the Describe permission on the cluster")
	if strings.Contains(page, "hanging-transaction") || strings.Contains(page, "healthy") {
		t.Error(page)
	}
}
