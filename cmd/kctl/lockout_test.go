package main

import (
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
)

func TestRiskyAccessChangesAreRejectedOrWarnedAbout(t *testing.T) {
	s := startSecured(t, t.TempDir(), "super.users=User:ANONYMOUS")
	secret := s.file("secret")
	password := " --password-file " + secret
	s.expect("user create *"+password, exit.Usage, `cannot be named \*`)
	if _, _, status := execute(t, "", "user", "create", "*", "--generate", "--data", t.TempDir()); status != exit.Usage {
		t.Errorf("a first user named * has the status %d", status)
	}

	// A script may create the ACLs first. The command then lists them, and does not prompt.
	s.expect("acl create --allow root --role admin", 0)
	s.expect("user create root"+password, 0, "warning: user root will inherit the existing ACL")
	s.expect("apply -f "+s.file("users: [{name: '*', password: '@"+secret+"'}]"), exit.Usage, "cannot be named")
	s.expect("acl create --allow app --op read --topic old", 0)
	app := "users: [{name: app, password: '@" + secret + "'}]\nacls: [{allow: app, op: read, topic: new}]"
	s.expect("apply -f "+s.file(app), 0, "will inherit .*old", "!will inherit .*new")
	s.expect("user delete root --dry-run", 0, "!lockout") // the super user remains
}

func TestRemovingTheLastAdministratorNeedsItsOwnConfirmation(t *testing.T) {
	data, w := t.TempDir(), harness{T: t}
	password := " --password-file " + w.file("secret")
	must(t, "", "user", "create", "root", "--admin", "--data", data, "--password-file", w.file("secret"))
	root := startSecured(t, t.TempDir(), "super.users=", "karst.data="+data).as("root", "secret")
	root.awaitStatus("user create app"+password, 0, "done")
	const lockout = "lockout: this removes the access of User:root"
	for _, line := range []string{
		"user delete root --yes", "acl delete --principal root --cluster --yes", "acl create --deny * --op alter --cluster",
		"apply --prune --yes -f " + w.file("acls: [{allow: root, op: read, topic: t}]"),
	} {
		root.expect(line, exit.PreconditionFailed, lockout, "--allow-lockout")
		root.expect(line+" --dry-run", 0, lockout)
	}
	root.expectAtTerminal("user delete root", "root", exit.Failed, "(?s)"+lockout+".*Type lockout to confirm")
	root.expect("acl create --allow app --role admin", 0)
	root.expect("user delete root --dry-run", 0, "!lockout")
	root.expect("user delete app --yes", 0)
	root.expect("acl delete --principal root --cluster --yes --allow-lockout", 0)
}
